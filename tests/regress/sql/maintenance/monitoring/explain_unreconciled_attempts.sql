-- explain_request() asks a reader for no verdict on an attempt that nobody reconciles.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
SELECT configure_operation('charge:v1', '{"retention": "2 days", "reconcile": false}');
SELECT count(*) FROM unnest('{expired,unknown}'::text[]) AS k, begin_attempt('s', 'charge:v1', k, '1', :now, :a);
SELECT state FROM fail_attempt('s', 'charge:v1', 'unknown', :a);
CREATE ROLE idempotency_test_reader;
SELECT grant_idempotency('idempotency_test_reader', 'read', '{s}');
SET ROLE idempotency_test_reader;
SELECT k, regexp_replace(line, ' at [^;]*?\. ', ' at (time). ') AS line
  FROM unnest('{expired,unknown}'::text[]) AS k, explain_request('s', 'charge:v1', k) AS line;
RESET ROLE;
DROP OWNED BY idempotency_test_reader;
DROP ROLE idempotency_test_reader;
