-- With "reconcile": false, a first run that goes straight from its beginning to its response writes no history. Any
-- other event first adds the entry begun, without a role.
\i tests/regress/helpers/start.psql
SELECT configure_operation('mail:v1', '{"retention": "1 day", "reconcile": false, "repeatable": true, "repeatable_for": "1 hour"}'),
       configure_operation('wait:v1', '{"retention": "1 day", "reconcile": false, "wait_timeout": "1 second"}');
CREATE FUNCTION t.token(name text) RETURNS uuid LANGUAGE sql RETURN md5(name)::uuid;
CREATE FUNCTION t.start(key text, lease interval DEFAULT '1 hour', operation text DEFAULT 'mail:v1') RETURNS text
LANGUAGE sql AS $$ SELECT state FROM begin_attempt('s', operation, key, '1', lease, t.token(key)) $$;
CREATE VIEW t.history AS
    SELECT r.request_key, r.state, string_agg(h.event || ' ' || h.attempt, ', ' ORDER BY h.happened_at) AS events,
           bool_and((h.token, h.happened_at, h.role, h.login_role) = (t.token(r.request_key), r.created_at, '', '')
                    AND h.application_name IS NULL) FILTER (WHERE h.event = 'begun') AS is_from_record
      FROM idempotency_record AS r LEFT JOIN idempotency_attempt_history AS h USING (scope, operation, request_key)
     GROUP BY 1, 2 ORDER BY 1;

-- A renewal, a checkpoint and a retry of the same call are not events.
SELECT t.start('completed'), t.start('refused'), t.start('renewed'), t.start('bounded', operation => 'wait:v1');
SELECT t.start('renewed');
SELECT state FROM renew_attempt('s', 'mail:v1', 'renewed', t.token('renewed'));
SELECT state FROM checkpoint_attempt('s', 'mail:v1', 'renewed', t.token('renewed'), 'sent');
SELECT attempt_may_have_acted('s', 'mail:v1', 'renewed', t.token('renewed'));
SELECT state, replayed FROM unnest('{completed,renewed,renewed}'::text[]) AS k, complete_attempt('s', 'mail:v1', k, t.token(k), '2');
SELECT state FROM refuse_attempt('s', 'mail:v1', 'refused', t.token('refused'), '2');
SELECT state FROM complete_attempt('s', 'wait:v1', 'bounded', t.token('bounded'), '2');
TABLE t.history;
TRUNCATE idempotency_record;

-- The other events. The contract changes meanwhile, so it cannot tell whether the entry exists.
SELECT count(t.start(k, '1 microsecond')) FROM unnest('{released,retried,marked,taken over,verdict}'::text[]) AS k;
SELECT t.start('expired', '1 microsecond', 'wait:v1');
SELECT configure_operation('mail:v1', '{"reconcile": true}');
SELECT t.start('has an entry');
SELECT state FROM release_attempt('s', 'mail:v1', 'released', t.token('released'));
SELECT state FROM retry_attempt('s', 'mail:v1', 'retried', t.token('retried'));
SELECT state FROM begin_attempt('s', 'mail:v1', 'taken over', '1', '1 microsecond', t.token('second'));
-- The description names no role for a run whose role is not known. Without an entry, the operator must supply the token.
SELECT request_key, situation ~ 'role' AS names_role, next_statement ~ 'token in idempotency_keys' AS asks_for_token
  FROM idempotency_attention WHERE kind = 'stale' ORDER BY 1;
UPDATE operation_contract SET reconcile = false WHERE operation = 'mail:v1';
SELECT state FROM release_attempt('s', 'mail:v1', 'has an entry', t.token('has an entry'));
SELECT state FROM mark_attempt_unknown('s', 'mail:v1', 'marked', t.token('marked'));
SELECT state FROM reconcile_attempt('s', 'mail:v1', 'verdict', 'completed', 'found', '2', expected_token => t.token('verdict'));
SELECT state FROM begin_attempt('s', 'wait:v1', 'expired', '1');
-- The first worker's token is not accepted again, but it identifies the run for a verdict.
SELECT k, (t.attempt(format('SELECT t.start(%L)', k))).code FROM unnest('{released,retried,taken over}'::text[]) AS k;
SELECT state FROM reconcile_attempt('s', 'mail:v1', 'retried', 'refused', 'found', '2', expected_token => t.token('retried'));
SELECT state FROM abandon_request('s', 'mail:v1', 'released');
-- Once there is a history, it also has the end.
SELECT state FROM complete_attempt('s', 'mail:v1', 'marked', t.token('marked'), '2');
SELECT state FROM complete_attempt('s', 'mail:v1', 'taken over', t.token('second'), '2');
TABLE t.history;
TRUNCATE idempotency_record, idempotency_attempt_history;

-- The transaction that began a run cannot finish it, also after a renewal or an event.
SELECT t.start('earlier'), t.start('earlier, expired', '1 microsecond', 'wait:v1');
BEGIN;
-- As if another session had begun these two after this transaction started.
UPDATE idempotency_record SET created_at = clock_timestamp();
SELECT t.start('new'), t.start('new, renewed'), t.start('new, expired', '1 microsecond', 'wait:v1');
SELECT state FROM unnest('{earlier,"new, renewed"}'::text[]) AS k, renew_attempt('s', 'mail:v1', k, t.token(k));
SELECT state FROM unnest('{"earlier, expired","new, expired"}'::text[]) AS k, begin_attempt('s', 'wait:v1', k, '1');
SELECT request_key, a.result, a.code
  FROM (TABLE idempotency_record ORDER BY request_key) AS r,
       t.attempt(format('SELECT state FROM complete_attempt(%L, %L, %L, %L, ''2'')', scope, operation, request_key, token)) AS a;
COMMIT;
-- The same holds for each of many attempts.
BEGIN;
SELECT count(t.start(lpad(n::text, 255))) FROM generate_series(1, 200) AS n;
SELECT a.code, count(*)
  FROM idempotency_record, t.attempt(format('SELECT complete_attempt(%L, %L, %L, %L, ''2'')', scope, operation, request_key, token)) AS a
 WHERE length(request_key) = 255 AND request_key ~ '00$' GROUP BY 1;
ROLLBACK;

-- A recovery job lists a run without a history, and a retry takes the attempt over before the list is complete. The
-- job's verdict is about the first run, so it is rejected. The replaced function stands for the concurrent retry.
TRUNCATE idempotency_record, idempotency_attempt_history;
SELECT t.start('listed', '1 microsecond');
SELECT configure_operation('mail:v1', '{"reconcile": true}');
BEGIN;
SELECT expected_token = t.token('listed') AS is_first_token FROM find_recoverable_attempts('mail:v1', '0');
CREATE OR REPLACE FUNCTION find_attempt(scope text, operation text, request_key text) RETURNS SETOF idempotency_attempt
LANGUAGE sql AS $$ SELECT * FROM public.begin_attempt(scope, operation, request_key, '1', '1 microsecond') $$;
SELECT expected_token FROM find_recoverable_attempts('mail:v1', '0') \gset
SELECT reason FROM t.attempt(format($$SELECT reconcile_attempt('s', 'mail:v1', 'listed', 'refused', 'job', '2', expected_token => %L)$$, :'expected_token'));
ROLLBACK;
-- The same holds if the run is released meanwhile, which clears its token. NULL would permit a verdict on any run.
BEGIN;
CREATE OR REPLACE FUNCTION find_attempt(scope text, operation text, request_key text) RETURNS SETOF idempotency_attempt
LANGUAGE sql AS $$ SELECT * FROM public.release_attempt(scope, operation, request_key, t.token(request_key)) $$;
SELECT expected_token <> t.token('listed') AS is_fenced FROM find_recoverable_attempts('mail:v1', '0');
ROLLBACK;
-- It also holds if the key is reset and used again, so that the new run is a first run too.
BEGIN;
CREATE OR REPLACE FUNCTION find_attempt(scope text, operation text, request_key text) RETURNS SETOF idempotency_attempt
LANGUAGE sql AS $$
    DELETE FROM public.idempotency_record;
    SELECT * FROM public.begin_attempt(scope, operation, request_key, '1', token => t.token('again'))
$$;
SELECT expected_token <> t.token('again') AS is_fenced FROM find_recoverable_attempts('mail:v1', '0');
ROLLBACK;
-- An unknown attempt that has neither a token nor a history has not changed, so the job can record its verdict.
UPDATE idempotency_record SET state = 'unknown', token = NULL;
SELECT request_key, expected_token FROM find_recoverable_attempts('mail:v1', '0');
