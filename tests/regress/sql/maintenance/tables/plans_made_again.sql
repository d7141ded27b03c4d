-- Whatever makes the server plan a statement again, the new plan uses the index too, even of a table with one row.
\i tests/regress/helpers/start.psql
SET idempotency.table_access = spi;
INSERT INTO account VALUES (1, 100);
VACUUM ANALYZE account;
SELECT debit_once(1, 'k', 1);
VACUUM ANALYZE request_result;
CREATE FUNCTION seq_scans(statement text DEFAULT $$SELECT debit_once(1, 'k', 1)$$) RETURNS bigint LANGUAGE plpgsql AS $f$
DECLARE
    before bigint := pg_stat_get_xact_numscans('request_result'::regclass);
BEGIN
    EXECUTE statement;
    RETURN pg_stat_get_xact_numscans('request_result'::regclass) - before;
END $f$;
-- For comparison, an ordinary query scans the whole table. The extension's lookup does not, even after replanning.
SELECT seq_scans($$SELECT response FROM request_result WHERE (account_id, operation, request_key) = (1, 'debit:v1', 'k')$$);
SELECT seq_scans() AS first, seq_scans() AS second;
ALTER TABLE request_result SET (autovacuum_enabled = off);
SELECT seq_scans() AS first, seq_scans() AS second;
DISCARD PLANS;
SELECT seq_scans() AS first, seq_scans() AS second;
-- A change of search_path forces a new plan, although the old one still counts as valid when the call begins.
CREATE SCHEMA other;
SELECT seq_scans();
SET search_path = other, public;
SELECT seq_scans() AS first, seq_scans() AS second;
