-- The state machine of attempts: every call is applied to every state, to check both allowed and forbidden transitions.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\i tests/regress/helpers/attempts.psql
\pset null ''

-- Create one key for each combination of state and call, and bring it into that state.
CREATE TABLE state (n int, state text, operation text, lease interval);
INSERT INTO state VALUES
    (1, 'in progress', 'charge:v1', '1 hour'), (2, 'run out', 'charge:v1', '1 microsecond'),
    (3, 'run out, repeatable', 'sync:v1', '1 microsecond'), (4, 'unknown', 'charge:v1', '1 hour'),
    (5, 'released', 'charge:v1', '1 hour'), (6, 'completed', 'charge:v1', '1 hour'),
    (7, 'refused', 'charge:v1', '1 hour'), (8, 'abandoned', 'charge:v1', '1 hour'), (9, 'nothing', 'charge:v1', NULL);
CREATE TABLE call (n int, who text, call text, statement text);
INSERT INTO call VALUES
    (1, 'owner', 'begin', $$SELECT * FROM begin_attempt('s', %1$L, %2$L, '{}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (2, 'owner', 'renew', $$SELECT * FROM renew_attempt('s', %1$L, %2$L, 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (3, 'owner', 'checkpoint', $$SELECT * FROM checkpoint_attempt('s', %1$L, %2$L, 'aaaaaaaa-0000-4000-8000-000000000000', 'half')$$),
    (4, 'owner', 'complete', $$SELECT * FROM complete_attempt('s', %1$L, %2$L, 'aaaaaaaa-0000-4000-8000-000000000000', '{"paid": 1}')$$),
    (5, 'owner', 'refuse', $$SELECT * FROM refuse_attempt('s', %1$L, %2$L, 'aaaaaaaa-0000-4000-8000-000000000000', '{"paid": 0}')$$),
    (6, 'owner', 'mark unknown', $$SELECT * FROM mark_attempt_unknown('s', %1$L, %2$L, 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (7, 'owner', 'release', $$SELECT * FROM release_attempt('s', %1$L, %2$L, 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (8, 'other', 'begin', $$SELECT * FROM begin_attempt('s', %1$L, %2$L, '{}')$$),
    (9, 'other', 'renew', $$SELECT * FROM renew_attempt('s', %1$L, %2$L, 'bbbbbbbb-0000-4000-8000-000000000000')$$),
    (10, 'other', 'checkpoint', $$SELECT * FROM checkpoint_attempt('s', %1$L, %2$L, 'bbbbbbbb-0000-4000-8000-000000000000', 'half')$$),
    (11, 'other', 'complete', $$SELECT * FROM complete_attempt('s', %1$L, %2$L, 'bbbbbbbb-0000-4000-8000-000000000000', '{"paid": 1}')$$),
    (12, 'other', 'refuse', $$SELECT * FROM refuse_attempt('s', %1$L, %2$L, 'bbbbbbbb-0000-4000-8000-000000000000', '{"paid": 0}')$$),
    (13, 'other', 'mark unknown', $$SELECT * FROM mark_attempt_unknown('s', %1$L, %2$L, 'bbbbbbbb-0000-4000-8000-000000000000')$$),
    (14, 'other', 'release', $$SELECT * FROM release_attempt('s', %1$L, %2$L, 'bbbbbbbb-0000-4000-8000-000000000000')$$),
    (15, 'person', 'completed', $$SELECT * FROM reconcile_attempt('s', %1$L, %2$L, 'completed', 'seen at the provider', '{"paid": 1}')$$),
    (16, 'person', 'refused', $$SELECT * FROM reconcile_attempt('s', %1$L, %2$L, 'refused', 'not there', '{"paid": 0}')$$),
    (17, 'person', 'retry', $$SELECT * FROM reconcile_attempt('s', %1$L, %2$L, 'retry', 'not there')$$),
    (18, 'client', 'abandon', $$SELECT * FROM abandon_request('s', %1$L, %2$L)$$),
    (19, 'client', 'find_request', $$SELECT * FROM find_request('s', %1$L, %2$L)$$),
    (20, 'client', 'find_attempt', $$SELECT * FROM find_attempt('s', %1$L, %2$L)$$),
    (21, 'client', 'reserve', $$SELECT * FROM reserve_request('s', %1$L, %2$L, '{}')$$),
    (22, 'client', 'run_once', $$SELECT * FROM run_once('s', %1$L, %2$L, '{}', 'pay(jsonb)')$$);
CREATE VIEW cell AS SELECT s.*, c.n AS c, c.who, c.call, s.state || '/' || c.n AS key, format(c.statement, s.operation, s.state || '/' || c.n) AS statement
    FROM state AS s, call AS c WHERE NOT (s.state = 'nothing' AND c.call = 'reserve');

SELECT count(*) AS begun, min(b.state), max(b.state) FROM cell, begin_attempt('s', operation, key, '{}', lease, :a) AS b WHERE cell.state <> 'nothing';
SELECT t.short(format(end_of, key, :a)) AS became, count(*)
  FROM cell JOIN (VALUES
    ('unknown', $$SELECT * FROM mark_attempt_unknown('s', 'charge:v1', %L, %L)$$),
    ('released', $$SELECT * FROM release_attempt('s', 'charge:v1', %L, %L)$$),
    ('abandoned', $$SELECT * FROM release_attempt('s', 'charge:v1', %L, %L)$$),
    ('completed', $$SELECT * FROM complete_attempt('s', 'charge:v1', %L, %L, '{"paid": 1}')$$),
    ('refused', $$SELECT * FROM refuse_attempt('s', 'charge:v1', %L, %L, '{"paid": 0}')$$)) AS e (state, end_of) USING (state)
 GROUP BY cell.state, 1 ORDER BY cell.state;
SELECT a.state, count(*) FROM cell, abandon_request('s', operation, key) AS a WHERE cell.state = 'abandoned' GROUP BY 1;

-- Run each call in a separate transaction.
CREATE TABLE seen (n int, state text, c int, call text, answer text, became text);
SELECT format($$INSERT INTO seen SELECT n, state, c, who || ': ' || call, t.short(statement) FROM cell WHERE key = %L$$, key) FROM cell ORDER BY c, n
\gexec
UPDATE seen SET became = r.state || CASE WHEN r.lease_until = '-infinity' THEN ', given back' ELSE '' END
  FROM idempotency_record AS r WHERE r.request_key = seen.state || '/' || c;
-- The result of each call (rows) in each initial state (columns).
SELECT call, state, answer, n FROM seen ORDER BY c, n
\crosstabview call state answer n
-- The record's state after each call.
SELECT call, state, became, n FROM seen WHERE c NOT IN (19, 20) ORDER BY c, n
\crosstabview call state became n

DROP EXTENSION idempotency CASCADE;
