-- What a purge does to each kind of record. Without a retention, nothing is purged. Otherwise, each operation follows
-- its own contract. Pending and unknown records are kept regardless of their age.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000), (2, 1000);
SET client_min_messages = warning;

-- The state of every record, as find_request() reports it.
CREATE VIEW t.kept AS
    SELECT k.operation, k.request_key, o.state
      FROM (SELECT account_id::text AS scope, operation, request_key FROM request_result
            UNION ALL SELECT subscriber, 'consume:v1', message_id::text FROM processed_message
            UNION ALL SELECT subscriber, 'accept:v1', message_id FROM accepted_message
            UNION ALL SELECT scope, operation, request_key FROM idempotency_record) AS k,
           find_request(k.scope, k.operation, k.request_key) AS o;
CREATE FUNCTION t.pass(days int) RETURNS void LANGUAGE sql AS $$
    UPDATE request_result SET created_at = created_at - make_interval(days => days);
    UPDATE processed_message SET processed_at = processed_at - make_interval(days => days);
    UPDATE accepted_message SET accepted_at = accepted_at - make_interval(days => days);
    UPDATE idempotency_record SET completed_at = completed_at - make_interval(days => days),
                                  created_at = created_at - make_interval(days => days);
$$;
CREATE FUNCTION t.calls(key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM debit_once(1, key, 1), consume_once('s', md5(key)::uuid, 2, 5, '{"secret": 1}'),
            accept_message('s', key, '{"secret": 1}');
    PERFORM run_sql_once('s', operation, key, '{"secret": 1}', 'SELECT 1') FROM unnest('{plain:v1,marked:v1,kept:v1}'::text[]) AS operation;
END $$;

SELECT t.calls('done');
SELECT count(*) FROM unnest('{plain:v1,marked:v1,kept:v1,accept:v1}'::text[]) AS o, abandon_request('s', o, 'burnt');
SELECT state FROM abandon_request('1', 'debit:v1', 'burnt');
INSERT INTO idempotency_record (scope, operation, request_key, state, request, created_at, attempt, lease_until)
    VALUES ('s', 'plain:v1', 'held', 'pending', '1', now() - interval '1 year', 1, now() - interval '1 year'),
           ('s', 'plain:v1', 'nobody knows', 'unknown', '1', now() - interval '1 year', 1, NULL);

-- Without a retention, nothing is purged at any age. With 30 days, nothing is purged after 29.
SELECT t.pass(10000);
SELECT purge_idempotency_batch(1000);
CALL purge_idempotency();
SELECT count(*) FROM t.kept;
SELECT t.pass(-10000);

SELECT configure_operation('debit:v1', '{"retention": "30 days"}'),
       configure_operation('consume:v1', '{"retention": "30 days", "tombstone_retention": "60 days"}'),
       configure_operation('accept:v1', '{"retention": "30 days", "tombstone_retention": "60 days"}'),
       configure_operation('plain:v1', '{"retention": "30 days"}'),
       configure_operation('marked:v1', '{"retention": "30 days", "tombstone_retention": "60 days"}');
SELECT t.pass(29);
SELECT purge_idempotency_batch(1000);

-- A replay does not extend the retention. After 31 days, the old records are deleted or become tombstones.
SELECT t.calls('done');
SELECT t.pass(2);
SELECT bool_and(idempotency_is_expired(operation, state, now() - interval '31 days')) FROM t.kept
 WHERE operation <> 'kept:v1' AND state NOT IN ('expired', 'unknown');
SELECT t.calls('fresh');
SELECT purge_idempotency_batch(1000);
SELECT operation, string_agg(request_key || ' ' || state, ', ' ORDER BY request_key) FROM t.kept
 WHERE operation <> 'consume:v1' GROUP BY 1 ORDER BY 1;
SELECT state, count(*) FROM t.kept WHERE operation = 'consume:v1' GROUP BY 1 ORDER BY 1;
SELECT purge_idempotency_batch(1000);
-- Tombstones contain no request or response data.
SELECT count(*) FROM request_result AS r WHERE created_at < now() - interval '1 day' AND r::text ~ 'balance|amount';
SELECT count(*) FROM processed_message AS r WHERE processed_at < now() - interval '1 day' AND r::text ~ 'secret';
SELECT count(*) FROM accepted_message AS r WHERE accepted_at < now() - interval '1 day' AND r::text ~ 'secret';
SELECT count(*) FROM idempotency_record AS r WHERE state = 'gone' AND (http_status IS NOT NULL OR r::text ~ 'secret');

-- A retry of a deleted record runs the effect again. A retry of a tombstone is rejected as gone.
SELECT debit_once(1, 'done', 1);
SELECT a.* FROM unnest(ARRAY[
    $$SELECT debit_once(1, 'burnt', 1)$$,
    $$SELECT consume_once('s', md5('done')::uuid, 2, 5, '{"secret": 1}')$$,
    $$SELECT accept_message('s', 'done', '{"secret": 1}')$$,
    $$SELECT accept_message('s', 'burnt', '{"secret": 1}')$$,
    $$SELECT state FROM run_sql_once('s', 'marked:v1', 'done', '{"secret": 1}', 'SELECT 1')$$,
    $$SELECT state FROM run_sql_once('s', 'plain:v1', 'burnt', '{"secret": 1}', 'SELECT 1')$$,
    $$SELECT verdict FROM accept_messages('s', '{done}')$$,
    $$SELECT state || replayed FROM run_sql_once('s', 'plain:v1', 'done', '{"secret": 1}', 'SELECT 1')$$]) AS s,
    LATERAL (SELECT result, code, reason FROM t.attempt(s)) AS a;

-- Tombstones are deleted after tombstone_retention. If the contract does not set it, they are kept.
SELECT t.pass(58);
SELECT purge_idempotency_batch(1) AS the_debit_and_the_call_made_anew, purge_idempotency_batch(1000) AS and_others;
SELECT operation, string_agg(state, ', ' ORDER BY state) FROM t.kept WHERE state <> 'completed' GROUP BY 1 ORDER BY 1;
SELECT t.pass(2);
SELECT purge_idempotency_batch(1000);
SELECT operation, string_agg(state, ', ' ORDER BY state) FROM t.kept WHERE state <> 'completed' GROUP BY 1 ORDER BY 1;
SELECT accept_message('s', 'done', '{"secret": 1}');
-- A record that is past both the retention and the tombstone retention is deleted in a single purge.
SELECT t.pass(91);
SELECT purge_idempotency_batch(1000) > 0 AS purged;
SELECT operation, string_agg(state, ', ' ORDER BY state) FROM t.kept GROUP BY 1 ORDER BY 1;

-- After a contract is dropped, its remaining records are never purged.
SELECT drop_operation('plain:v1'), drop_operation('debit:v1');
SELECT t.pass(10000);
SELECT purge_idempotency_batch(1000);
SELECT table_name, blocks_read = blocks_total AS read, finished_at IS NOT NULL AS finished FROM idempotency_purge_progress ORDER BY 1;
