-- reset_request() deletes one finished key, so that its request or message is processed again.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\set message 00000000-0000-0000-0000-000000000001
INSERT INTO account VALUES (1, 1000), (2, 1000);
CREATE SEQUENCE runs;
PREPARE calls AS
SELECT debit_once(1, 'k', 100) AS debit, consume_once('1', :'message', 2, 5) AS credit, accept_message('1', 'k') AS accepted,
       (run_sql_once('1', 'run:v1', 'k', '1', $$SELECT nextval('public.runs')$$)).response AS run;
EXECUTE calls;
SELECT debit_once(1, 'other', 1), debit_once(2, 'k', 1), accept_message('2', 'k'),
       (run_sql_once('1', 'other:v1', 'k', '1', 'SELECT 1')).state;

-- Each operation's key is reset separately, and other keys stay. A key without a record returns false.
SELECT reset_request('1', 'debit:v1', 'k'), reset_request('1', 'debit:v1', 'k'), reset_request('1', 'run:v1', 'never');
EXECUTE calls;
SELECT reset_request('1', 'consume:v1', :'message'), reset_request('1', 'accept:v1', 'k'), reset_request('1', 'run:v1', 'k');
EXECUTE calls;
EXECUTE calls;
SELECT scope, operation, count(*) FROM idempotency_keys GROUP BY 1, 2 ORDER BY 1, 2;

-- It deletes a tombstone and a refusal too. A rollback undoes it.
SELECT forget_request('1', 'debit:v1', 'k'), forget_request('1', 'run:v1', 'k');
BEGIN;
SELECT reset_request('1', 'debit:v1', 'k');
ROLLBACK;
SELECT state FROM find_request('1', 'debit:v1', 'k');
SELECT reset_request('1', 'debit:v1', 'k'), reset_request('1', 'run:v1', 'k');
EXECUTE calls;

-- An attempt loses its history, but gets the same provider key again.
SELECT provider_key AS first_key FROM begin_attempt('1', 'charge:v1', 'k', '1', token => :a) \gset
SELECT state FROM begin_attempt('1', 'charge:v1', 'neighbor', '1', token => :a);
SELECT state FROM refuse_attempt('1', 'charge:v1', 'k', :a, '"declined"');
SELECT reset_request('1', 'charge:v1', 'k');
SELECT request_key, event FROM idempotency_attempt_history;
SELECT state, attempt, provider_key = :'first_key' AS has_same_key FROM begin_attempt('1', 'charge:v1', 'k', '2');

-- Unfinished and abandoned keys are rejected, and so are invalid arguments.
SELECT count(*) FROM unnest('{expired,unknown,released}'::text[]) AS k, begin_attempt('1', 'charge:v1', k, '1', :now, :a);
SELECT fail_attempt('1', 'charge:v1', 'unknown', :a), (release_attempt('1', 'charge:v1', 'released', :a)).state;
SELECT count(*) FROM unnest('{debit:v1,accept:v1,run:v1}'::text[]) AS o, abandon_request('1', o, 'abandoned');
BEGIN;
SELECT state FROM reserve_request('1', 'run:v1', 'reserved', '1');
SELECT v.*, a.code, a.message FROM (VALUES
    ('1', 'charge:v1', 'k'), ('1', 'charge:v1', 'expired'), ('1', 'charge:v1', 'unknown'), ('1', 'charge:v1', 'released'),
    ('1', 'run:v1', 'reserved'), ('1', 'debit:v1', 'abandoned'), ('1', 'accept:v1', 'abandoned'), ('1', 'run:v1', 'abandoned'),
    (NULL, 'run:v1', 'k'), ('1', NULL, 'k'), ('1', 'run:v1', NULL), ('one', 'debit:v1', 'k'), ('1', 'consume:v1', 'k')
    ) AS v (scope, operation, key), t.attempt(format('SELECT reset_request(%L, %L, %L)', scope, operation, key)) AS a;
ROLLBACK;

-- No access level includes it, and the privilege to execute it is not enough.
CREATE ROLE idempotency_test_operator;
GRANT USAGE ON SCHEMA t TO idempotency_test_operator;
SELECT count(grant_idempotency('idempotency_test_operator', a, '{*}')) FROM unnest('{use,operate}'::text[]) AS a;
SET ROLE idempotency_test_operator;
SELECT code, message FROM t.attempt($$SELECT reset_request('1', 'debit:v1', 'k')$$);
RESET ROLE;
GRANT ALL ON ALL FUNCTIONS IN SCHEMA public TO idempotency_test_operator;
GRANT ALL ON ALL TABLES IN SCHEMA public TO idempotency_test_operator;
SET ROLE idempotency_test_operator;
SELECT code, message FROM t.attempt($$SELECT reset_request('1', 'debit:v1', 'k')$$);
RESET ROLE;
DROP OWNED BY idempotency_test_operator;
DROP ROLE idempotency_test_operator;
