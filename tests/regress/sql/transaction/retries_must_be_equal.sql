-- Every function rejects a retry whose request contains the stored one, or is contained in it, but is not equal.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 0);
\set stored '{"items": [1, 2], "note": null}'
CREATE TABLE t.call (name, statement) AS VALUES
    ('run_sql_once', $$SELECT state FROM run_sql_once('s', 'a:v1', 'k', %L, 'SELECT 1')$$),
    ('reserve_request', $$SELECT state FROM reserve_request('s', 'a:v1', 'k', %L)$$),
    ('running attempt', $$SELECT state FROM begin_attempt('s', 'a:v1', 'running', %L, '1 hour')$$),
    ('finished attempt', $$SELECT state FROM begin_attempt('s', 'a:v1', 'finished', %L, token => md5('t')::uuid)$$),
    ('consume_once', $$SELECT consume_once('s', md5('m')::uuid, 1, 5, %L)$$),
    ('accept_message', $$SELECT accept_message('s', 'm', %L)$$),
    ('accept_messages', $$SELECT verdict FROM accept_messages('s', '{n}', ARRAY[%L::jsonb])$$);
SELECT name, result FROM t.call, t.attempt(format(statement, :'stored'));
SELECT state FROM complete_attempt('s', 'a:v1', 'finished', md5('t')::uuid, :'stored');

-- The same holds for an ID that is repeated in a batch, and for a response that a worker stores again.
INSERT INTO t.call VALUES
    ('within a batch', format($$SELECT verdict FROM accept_messages('s', array_fill(gen_random_uuid()::text, '{2}'),
                                                                    ARRAY[%L, %%L]::jsonb[]) OFFSET 1$$, :'stored')),
    ('complete_attempt', $$SELECT state FROM complete_attempt('s', 'a:v1', 'finished', md5('t')::uuid, %L)$$);
SELECT name, COALESCE(reason, result) AS outcome, count(*) AS retries
  FROM t.call,
       unnest(ARRAY['{"items": [1, 2]}', '{"items": [1], "note": null}', '{"items": [2, 1], "note": null}',
                    '{"items": [1, 2], "note": null, "gift": true}']) AS retry,
       t.attempt(format(statement, retry))
 GROUP BY 1, 2 ORDER BY 1, 2;
