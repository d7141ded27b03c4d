-- A batch commits its refusals, so an INSERT trigger must not see a predicted success that may still be refused.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 100);
CREATE FUNCTION t.show() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE '%: %', TG_OP, NEW.response;
    RETURN NULL;
END $$;
CREATE TRIGGER show AFTER INSERT OR UPDATE ON request_result FOR EACH ROW EXECUTE FUNCTION t.show();
SELECT verdict FROM debit_batch('{1}', '{k}', '{5}');
DROP TRIGGER show ON request_result;
