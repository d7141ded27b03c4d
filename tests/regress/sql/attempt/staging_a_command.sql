-- The outbox pattern: a request stages a command in an application table, and a worker performs it as an attempt. If a
-- worker dies, another one finishes the command.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\pset null ''
CREATE TABLE customer_order (order_id text PRIMARY KEY, cents bigint NOT NULL);
CREATE TABLE outbox (scope text, operation text, request_key text, request jsonb NOT NULL, tried_at timestamptz NOT NULL DEFAULT '-infinity',
                     PRIMARY KEY (scope, operation, request_key));
CREATE FUNCTION place_order(request jsonb) RETURNS jsonb LANGUAGE sql AS $$
    INSERT INTO customer_order VALUES (request->>'order', (request->>'cents')::bigint);
    INSERT INTO outbox SELECT c.scope, 'charge:v1', c.request_key, request FROM current_request() AS c;
    SELECT jsonb_build_object('accepted', request->'order');
$$;
-- Each key stages one command, regardless of retries. A failed effect stages none.
SELECT k, state, replayed, response FROM unnest('{k1,k1,k2}'::text[]) WITH ORDINALITY AS v (k, n), run_once('shop', 'place-order:v1', k, jsonb_build_object('order', k, 'cents', 5), 'place_order(jsonb)', 202) ORDER BY n;
SELECT a.code FROM t.attempt($$SELECT run_once('shop', 'place-order:v1', 'k3', '{"order": "k1", "cents": 5}', 'place_order(jsonb)')$$) AS a;
SELECT scope, operation, request_key, request FROM outbox ORDER BY request_key;

-- A simulated provider, which charges once per provider key and counts its calls, and a worker that takes one command.
CREATE TABLE provider (key text PRIMARY KEY, asked int NOT NULL DEFAULT 1);
CREATE PROCEDURE take(INOUT request_key text = NULL, INOUT state text = NULL, INOUT token uuid = NULL, INOUT provider_key text = NULL) LANGUAGE plpgsql AS $$
DECLARE
    row outbox;
BEGIN
    UPDATE outbox AS o SET tried_at = clock_timestamp()
     WHERE (o.scope, o.operation, o.request_key) = (SELECT n.scope, n.operation, n.request_key FROM outbox AS n ORDER BY n.tried_at, n.request_key LIMIT 1 FOR UPDATE SKIP LOCKED)
    RETURNING * INTO row;
    COMMIT;
    request_key := row.request_key;
    SELECT a.state, a.token, a.provider_key INTO state, token, provider_key
      FROM begin_attempt(row.scope, row.operation, row.request_key, row.request, '1 microsecond') AS a;
END $$;
-- The first worker charges k1 and dies before completing it. The second completes k2. The third finds k1 unknown, so it
-- does not charge again.
CALL take() \gset
INSERT INTO provider VALUES (:'provider_key');
SELECT :'request_key', :'state';
CALL take() \gset
INSERT INTO provider VALUES (:'provider_key');
BEGIN;
SELECT state FROM complete_attempt('shop', 'charge:v1', :'request_key', :'token', '{"charge": "ch_2"}');
DELETE FROM outbox WHERE request_key = :'request_key';
COMMIT;
CALL take() \gset
SELECT :'request_key', :'state';
-- An operator reconciles k1 as completed. The next worker receives that result, and does not call the provider.
SELECT state FROM reconcile_attempt('shop', 'charge:v1', 'k1', 'completed', 'it is there', '{"charge": "ch_1"}');
CALL take() \gset
SELECT :'request_key', :'state';
DELETE FROM outbox WHERE request_key = 'k1';
SELECT count(*) AS charges, max(asked) AS asked, (SELECT count(*) FROM outbox) AS staged FROM provider;

-- If the operation is repeatable, another worker claims the attempt and calls the provider with the same provider key,
-- so there is only one charge.
SELECT state, provider_key FROM begin_attempt('shop', 'sync:v1', 'left', '{"n": 1}', :now) \gset
INSERT INTO provider VALUES (:'provider_key');
SELECT scope, operation, request_key, request, token, provider_key FROM claim_stale_attempts(10, 'sync:v1') \gset
INSERT INTO provider VALUES (:'provider_key') ON CONFLICT (key) DO UPDATE SET asked = provider.asked + 1;
SELECT state FROM complete_attempt(:'scope', :'operation', :'request_key', :'token', '{"done": true}');
SELECT count(*) AS charges, max(asked) AS asked FROM provider;
SELECT count(*) FROM claim_stale_attempts(10);

DROP EXTENSION idempotency CASCADE;
