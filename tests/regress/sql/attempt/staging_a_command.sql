-- The recipes of docs/external-call-recipes.md: a request stages a command in an outbox of the application's own, and a worker performs it; what a
-- dead worker left, another finishes.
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
-- One row a key, however often the client asks; none where the effect fails.
SELECT k, state, replayed, response FROM unnest('{k1,k1,k2}'::text[]) WITH ORDINALITY AS v (k, n), run_once('shop', 'place-order:v1', k, jsonb_build_object('order', k, 'cents', 5), 'place_order(jsonb)', 202) ORDER BY n;
SELECT a.code FROM t.attempt($$SELECT run_once('shop', 'place-order:v1', 'k3', '{"order": "k1", "cents": 5}', 'place_order(jsonb)')$$) AS a;
SELECT scope, operation, request_key, request FROM outbox ORDER BY request_key;

-- The provider charges once for each of its keys, and counts how often it was asked.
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
-- The first worker charges and dies before it says so: a card is not charged again by itself.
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
-- A person looks at the provider, and the worker then finds nothing to call.
SELECT state FROM reconcile_attempt('shop', 'charge:v1', 'k1', 'completed', 'it is there', '{"charge": "ch_1"}');
CALL take() \gset
SELECT :'request_key', :'state';
DELETE FROM outbox WHERE request_key = 'k1';
SELECT count(*) AS charges, max(asked) AS asked, (SELECT count(*) FROM outbox) AS staged FROM provider;

-- Where the provider makes a second call harmless, another worker goes on by itself.
SELECT state, provider_key FROM begin_attempt('shop', 'sync:v1', 'left', '{"n": 1}', :now) \gset
INSERT INTO provider VALUES (:'provider_key');
SELECT scope, operation, request_key, request, token, provider_key FROM claim_stale_attempts(10, 'sync:v1') \gset
INSERT INTO provider VALUES (:'provider_key') ON CONFLICT (key) DO UPDATE SET asked = provider.asked + 1;
SELECT state FROM complete_attempt(:'scope', :'operation', :'request_key', :'token', '{"done": true}');
SELECT count(*) AS charges, max(asked) AS asked FROM provider;
SELECT count(*) FROM claim_stale_attempts(10);

DROP EXTENSION idempotency CASCADE;
