-- For an operation with "reconcile": false, explain_request() must not tell its reader to record a verdict.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('charge:v1', '{"retention": "2 days", "reconcile": false}');

-- One worker has crashed, so its lease has expired. Another has failed, so its outcome is unknown.
SELECT state FROM begin_attempt('s', 'charge:v1', 'expired', request => '1', lease => '1 microsecond');
SELECT token FROM begin_attempt('s', 'charge:v1', 'unknown', request => '1') \gset
SELECT state FROM fail_attempt('s', 'charge:v1', 'unknown', :'token');

-- A role with only read access gets the explanation. The regular expression hides the time at which the lease ended.
CREATE ROLE idempotency_test_reader;
SELECT FROM grant_idempotency('idempotency_test_reader', 'read', scopes => '{*}');
SET ROLE idempotency_test_reader;
SELECT regexp_replace(line, ' at [^;]*?\. ', ' at (time). ') AS line FROM explain_request('s', 'charge:v1', 'expired') AS line;
SELECT line FROM explain_request('s', 'charge:v1', 'unknown') AS line;
RESET ROLE;
DROP OWNED BY idempotency_test_reader;
DROP ROLE idempotency_test_reader;
