-- The same audit trigger on the accounts of both editions and of the baseline, each with its own log.
DO $$
DECLARE
    schema text;
BEGIN
    FOREACH schema IN ARRAY '{public,edition,by_hand}'::text[] LOOP
        EXECUTE format($sql$
            CREATE TABLE %1$I.audit (account_id bigint, old_balance bigint, new_balance bigint, changed_at timestamptz);
            GRANT INSERT ON %1$I.audit TO PUBLIC;
            CREATE FUNCTION %1$I.audit() RETURNS trigger LANGUAGE plpgsql AS $body$
            BEGIN
                INSERT INTO %1$I.audit VALUES (NEW.account_id, OLD.balance, NEW.balance, now());
                RETURN NULL;
            END
            $body$;
            CREATE TRIGGER audit AFTER UPDATE ON %1$I.account FOR EACH ROW EXECUTE FUNCTION %1$I.audit()
        $sql$, schema);
    END LOOP;
END
$$;
