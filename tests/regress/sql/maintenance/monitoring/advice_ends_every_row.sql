-- Every row of idempotency_attention ends when an operator runs its next_statement, and no verdict is accepted before
-- its placeholders are replaced.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/histories.psql
SELECT FROM configure_operation('pay:v1', '{"repeatable": true, "retention": "2 days"}');
-- Each history is played for each verdict. Keys that end with "old" have outlived the retention.
SELECT ARRAY(
    SELECT concat_ws(' ', steps, verdict)
      FROM unnest(ARRAY['expire', 'unknown', 'retry', 'checkpoint retry', 'retry release', 'retry expire',
                        'release release hour release', 'retry retry run', 'release old', 'checkpoint release old',
                        'reconcile old', 'rekey old', 'reconcile release old', 'reconcile retry',
                        'reconcile reconcile old', 'retry forget']) AS steps,
           unnest('{completed,refused}'::text[]) AS verdict) AS keys \gset
CALL t.play(:'keys');
INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at)
VALUES ('s', 'pay:v1', 'expired', 'completed', now() - interval '3 days');
BEGIN;
SELECT FROM accept_message('s', 'prepared');
PREPARE TRANSACTION 'idempotency advice';

CREATE ROLE idempotency_test_operator;
GRANT USAGE ON SCHEMA t TO idempotency_test_operator;
SELECT FROM grant_idempotency('idempotency_test_operator', 'operate', '{*}');
SET ROLE idempotency_test_operator;
SELECT kind, string_agg(replace(request_key, ' refused', ''), ', ' ORDER BY request_key) AS keys
  FROM idempotency_attention WHERE request_key IS NULL OR request_key ~ 'refused' GROUP BY 1 ORDER BY 1;
-- The advice holds for routes too, which have no worker.
SELECT count(*) AS names_a_worker FROM idempotency_attention WHERE situation ~ 'claim_stale_attempts';
SELECT DISTINCT r.code AS unedited FROM idempotency_attention AS a, t.attempt(a.next_statement) AS r WHERE a.kind <> 'purge' ORDER BY 1;

CREATE TEMP VIEW edited AS
    SELECT kind, request_key, regexp_replace(replace(next_statement, 'the response as JSON, or NULL', '{}'),
               'completed(, refused or \w+| or refused)', substring(request_key FROM '\w+$')) AS statement
      FROM idempotency_attention WHERE request_key IS NOT NULL;
CREATE TEMP TABLE done AS TABLE edited;
SELECT d.kind, COALESCE(r.result, r.code) AS result, count(*) FROM done AS d, t.attempt(d.statement) AS r GROUP BY 1, 2 ORDER BY 1, 2;
-- A running attempt is ended after its lease, as its row says.
SELECT DISTINCT situation ~ 'let the lease end' AS says_so FROM idempotency_attention WHERE kind = 'retrying';
RESET ROLE;
UPDATE idempotency_record SET lease_until = now() WHERE lease_until > now();
SET ROLE idempotency_test_operator;
SELECT e.kind, r.result FROM edited AS e, t.attempt(e.statement) AS r ORDER BY 2;
-- An operator who has lost the result can run the same statement again.
SELECT count(*) FILTER (WHERE r.result = substring(d.request_key FROM '\w+$')) = count(*) AS repeatable
  FROM done AS d, t.attempt(d.statement) AS r;

-- If the client returns while the operator asks the provider, the statement is rejected.
RESET ROLE;
CALL t.play('{expire then refused, retry then refused, release old then refused, reconcile old then refused}');
SET ROLE idempotency_test_operator;
CREATE TEMP TABLE outdated AS TABLE edited;
RESET ROLE;
SELECT FROM outdated AS o, begin_attempt('s', 'pay:v1', o.request_key, '1', '1 microsecond');
SELECT o.request_key, r.code FROM outdated AS o, t.attempt(o.statement) AS r ORDER BY 1;
SET ROLE idempotency_test_operator;
SELECT r.result, count(*) FROM edited AS e, t.attempt(e.statement) AS r GROUP BY 1;

-- The statement reports a replay, after which the operator must not write the related rows again.
RESET ROLE;
CALL t.play('{unknown then completed}');
SET ROLE idempotency_test_operator;
SELECT statement FROM edited \gset
\set ECHO none
:statement
:statement
\set ECHO all

SELECT next_statement FROM idempotency_attention WHERE kind = 'purge' \gexec
RESET ROLE;
SELECT replace(next_statement, 'COMMIT or ', '') FROM idempotency_attention WHERE kind = 'prepared' \gexec
SELECT count(*) AS remaining FROM idempotency_attention;
