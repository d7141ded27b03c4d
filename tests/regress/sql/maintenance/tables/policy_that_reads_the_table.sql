-- A forced policy calls a function that reads the same table through a cursor, which would hold its index lock until
-- the end of the transaction. A lookup releases that lock too.
\i tests/regress/helpers/bare.psql
CREATE ROLE idempotency_test_owner;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner;
SET ROLE idempotency_test_owner;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
RESET ROLE;
CREATE FUNCTION reads() RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    r record;
BEGIN
    SET LOCAL enable_seqscan = off;
    FOR r IN SELECT FROM bank.idempotency_record WHERE scope = 's' LOOP END LOOP;
    RETURN true;
END $$;
ALTER FUNCTION reads() SET search_path = pg_catalog;
CREATE POLICY all_of_it ON bank.idempotency_record USING (public.reads());
ALTER TABLE bank.idempotency_record ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
SELECT state, replayed FROM bank.run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 1');
SELECT state, replayed FROM bank.run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 1');
BEGIN;
SELECT state FROM bank.find_request('s', 'test:v1', 'k');
SELECT relation::regclass, mode FROM pg_locks WHERE pid = pg_backend_pid() AND relation = 'bank.idempotency_record_pkey'::regclass;
COMMIT;
