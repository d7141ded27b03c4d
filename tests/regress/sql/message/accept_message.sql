-- accept_message() returns true for a subscriber's first delivery of a message ID. A redelivery returns
-- false and changes nothing.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'

SELECT accept_message('billing', 'orders-3-918273', '{"type": "refund"}');
SELECT accept_message('billing', 'orders-3-918273', '{"type": "refund"}');
SELECT accept_message(subscriber => 'billing', message_id => 'orders-3-918273', message => '{ "type":"refund" }', wait_timeout => '1 s');
SELECT subscriber, message_id, message, comparison, accepted_at <= clock_timestamp() AS accepted_before_now FROM accepted_message;
-- The message is optional. JSON null counts as a message.
SELECT accept_message('billing', 'bare');
SELECT accept_message('billing', 'bare');
SELECT accept_message('billing', 'bare', NULL);
SELECT accept_message('billing', 'null', 'null');
SELECT accept_message('billing', 'null', 'null');
-- Each subscriber accepts an ID independently, and IDs are compared byte for byte.
SELECT accept_message('audit', 'orders-3-918273', '{"type": "fee"}');
SELECT accept_message('audit', 'orders-3-918273', '{"type": "fee"}');
CREATE VIEW spelling AS SELECT id
  FROM unnest(ARRAY['a', 'A', ' a', 'a ', 'ä', E'a\u0308', E'a\nb', '''";--', '123e4567-e89b-12d3-a456-426614174000',
                    '123E4567-E89B-12D3-A456-426614174000', repeat('é', 127)]) WITH ORDINALITY AS v (id, n) ORDER BY n;
SELECT id, alone.accept_message('spellings', id) AS first FROM spelling;
SELECT bool_or(alone.accept_message('spellings', id)) AS again FROM spelling;

-- Reusing an ID with a different, added or missing message is a mismatch.
SELECT n, a.result, a.code, a.reason, a.message, substring(a.detail FROM 'Differing paths: .*') AS paths FROM (VALUES
    (1, $$SELECT accept_message('billing', 'orders-3-918273', '{"type": "fee"}')$$),
    (2, $$SELECT accept_message('billing', 'orders-3-918273')$$),
    (3, $$SELECT accept_message('billing', 'orders-3-918273', 'null')$$),
    (4, $$SELECT accept_message('billing', 'bare', '{}')$$),
    (5, $$SELECT accept_message('billing', 'bare', 'null')$$),
    (6, $$SELECT accept_message('billing', 'null')$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;

-- Invalid arguments raise 22023, and store nothing.
SELECT n, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT accept_message(NULL, 'm')$$),
    (2, $$SELECT accept_message('', 'm')$$),
    (3, $$SELECT accept_message(' ', 'm')$$),
    (4, $$SELECT accept_message(repeat('s', 256), 'm')$$),
    (5, $$SELECT accept_message('s', NULL)$$),
    (6, $$SELECT accept_message('s', '')$$),
    (7, $$SELECT accept_message('s', repeat('m', 256))$$),
    (8, $$SELECT accept_message('s', 'm', NULL, '-1 s')$$),
    (9, $$SELECT accept_message('s', 'm', (repeat('[', 5001) || repeat(']', 5001))::jsonb)$$),
    (10, $$SELECT accept_message('s', 'm', to_jsonb(repeat('x', 16777216)))$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
SELECT count(*) FROM accepted_message WHERE subscriber = 's';

-- A rollback, also to a savepoint, removes the record, so the message can be accepted again.
BEGIN;
SELECT accept_message('billing', 'undone');
SAVEPOINT a;
SELECT accept_message('billing', 'undone too');
ROLLBACK TO a;
SELECT alone.accept_message('billing', 'undone'), alone.accept_message('billing', 'undone too');
ROLLBACK;
SELECT alone.accept_message('billing', 'undone'), alone.accept_message('billing', 'undone too');

-- A redelivery assigns no transaction ID, and works in a read-only transaction. A first delivery fails there.
BEGIN READ ONLY;
SELECT accept_message('billing', 'bare'), accept_message('billing', 'orders-3-918273', '{"type": "refund"}');
SELECT a.code FROM t.attempt($$SELECT accept_message('billing', 'bare', '1')$$) AS a;
SELECT pg_current_xact_id_if_assigned();
SELECT a.code, a.message FROM t.attempt($$SELECT accept_message('billing', 'first')$$) AS a;
COMMIT;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT accept_message('billing', 'bare');
SELECT pg_current_xact_id_if_assigned();
SELECT accept_message('billing', 'serializable');
SELECT accept_message('billing', 'serializable');
COMMIT;

-- find_request() finds a message under accept:v1, with the subscriber as the scope and the ID as the key.
SELECT state, replayed, response, http_status, sqlstate, created_at IS NOT NULL AS created, completed_at = created_at AS at_once
  FROM find_request('billing', 'accept:v1', 'bare');
SELECT count(*) FROM find_request('billing', 'accept:v1', 'never');
SELECT count(*) FROM find_request('nobody', 'accept:v1', 'bare');
SELECT a.code, a.reason, a.message FROM t.attempt($$SELECT find_request('billing', 'accept:v1', repeat('m', 1025))$$) AS a;
-- abandon_request() reports an accepted message as completed. For an unknown ID, it blocks all later deliveries.
SELECT state, replayed, completed_at = created_at AS at_once FROM abandon_request('billing', 'accept:v1', 'bare');
SELECT state, replayed, response, http_status FROM abandon_request('billing', 'accept:v1', 'never');
SELECT state, replayed, response, http_status FROM abandon_request('billing', 'accept:v1', 'never');
SELECT state, replayed, response, http_status FROM find_request('billing', 'accept:v1', 'never');
SELECT message, comparison FROM accepted_message WHERE message_id = 'never';
SELECT n, a.result, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT accept_message('billing', 'never')$$),
    (2, $$SELECT accept_message('billing', 'never', 'null')$$),
    (3, $$SELECT accept_message('billing', 'never', '{}')$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
SELECT accept_message('audit', 'never');
BEGIN;
SELECT accept_message('billing', 'in this transaction');
SELECT state, replayed FROM abandon_request('billing', 'accept:v1', 'in this transaction');
SELECT state FROM abandon_request('billing', 'accept:v1', 'burnt and undone');
ROLLBACK;
SELECT accept_message('billing', 'burnt and undone');
-- A tombstone is reported as gone, and a redelivery of its message is rejected.
INSERT INTO accepted_message (subscriber, message_id, message, comparison) VALUES ('billing', 'gone', 'null', 'null');
SELECT state, replayed, response FROM find_request('billing', 'accept:v1', 'gone');
SELECT a.code, a.reason FROM t.attempt($$SELECT accept_message('billing', 'gone', 'null')$$) AS a;
-- A row that the application inserted directly counts as an accepted ID without a message.
INSERT INTO accepted_message (subscriber, message_id) VALUES ('billing', 'by hand');
SELECT accept_message('billing', 'by hand');

-- The functions for custom operations reject accept:v1.
SELECT n, o.code, o.reason, o.message FROM (VALUES
    (1, $$SELECT * FROM run_once('s', 'accept:v1', 'k', '{}', 'pay(jsonb)')$$),
    (2, $$SELECT * FROM run_sql_once('s', 'accept:v1', 'k', '{}', 'SELECT 1')$$),
    (3, $$SELECT * FROM reserve_request('s', 'accept:v1', 'k', '{}')$$),
    (4, $$SELECT * FROM complete_request('billing', 'accept:v1', 'bare', '{}')$$),
    (5, $$SELECT * FROM refuse_request('s', 'accept:v1', 'k', '{}')$$)) AS v (n, statement), t.outcome(statement) AS o ORDER BY n;
-- accept_message() works inside an effect, and leaves no current_request() behind.
SELECT response FROM run_sql_once('s', 'handle:v1', 'k', '{}', $$SELECT accept_message('billing', 'nested')$$);
SELECT accept_message('billing', 'nested');
SELECT count(*) FROM current_request();

-- A grant's scopes are the subscribers that the role may use.
CREATE ROLE idempotency_test_consumer;
GRANT USAGE ON SCHEMA t TO idempotency_test_consumer;
SELECT grant_idempotency('idempotency_test_consumer', 'use', '{billing}');
SET ROLE idempotency_test_consumer;
SELECT accept_message('billing', 'granted'), (SELECT state FROM find_request('billing', 'accept:v1', 'granted'));
SELECT a.code, a.reason FROM t.attempt($$SELECT accept_message('audit', 'granted')$$) AS a;
SELECT a.code, a.reason FROM t.attempt($$SELECT find_request('audit', 'accept:v1', 'granted')$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT count(*) FROM accepted_message$$) AS a;
RESET ROLE;
DROP OWNED BY idempotency_test_consumer;
DROP ROLE idempotency_test_consumer;
-- An added trigger fires once for each accepted message, and not for a redelivery.
CREATE TABLE seen (message_id text);
CREATE FUNCTION t.see() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO seen VALUES (NEW.message_id); RETURN NEW; END $$;
CREATE TRIGGER see AFTER INSERT ON accepted_message FOR EACH ROW EXECUTE FUNCTION t.see();
SELECT accept_message('billing', 'with a trigger');
SELECT accept_message('billing', 'with a trigger');
TABLE seen;
DROP TRIGGER see ON accepted_message;
