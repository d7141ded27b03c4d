-- verify_idempotency() reports trigger functions that would find a caller's temporary tables first.
\i tests/regress/helpers/start.psql
DO $$
DECLARE
    name text;
    path text;
BEGIN
    FOR name, path IN VALUES ('safe', 'public, pg_temp'), ('inherited', NULL), ('missing', 'public, "$user"'), ('first', 'pg_temp, public'),
                             ('twice', 'pg_temp, public, pg_temp'), ('empty', ''''''), ('quoted', '''public, pg_temp''') LOOP
        EXECUTE format('CREATE FUNCTION t.%I() RETURNS trigger LANGUAGE plpgsql %s AS ''BEGIN RETURN NULL; END''', name, 'SET search_path = ' || path);
        EXECUTE format('CREATE TRIGGER %1$I AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION t.%1$I()', name);
    END LOOP;
END $$;
SELECT table_name, problem FROM verify_idempotency() WHERE problem ~ 'pg_temp';
SELECT next_statement FROM verify_idempotency() WHERE problem ~ 'pg_temp' \gexec
SELECT count(*) FROM verify_idempotency() WHERE problem ~ 'pg_temp';
