-- Session settings that change how catalog definitions are printed do not make the tables look modified, so they do not
-- disable direct access.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);
SET quote_all_identifiers = on;
SET search_path = public, pg_catalog;
SELECT debit_once(1, 'k', 1);
SELECT table_name, access, reason FROM idempotency_table_access() AS a (table_name, access, reason) WHERE reason <> 'idempotency.table_access is spi';
SELECT * FROM verify_idempotency();
