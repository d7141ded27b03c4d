-- debit_batch() gives each item a verdict, stores an insufficient balance, and shares its records with debit_once().
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 100), (2, 100), (3, 100);
SELECT debit_once(1, 'single', 10), (abandon_request('1', 'debit:v1', 'canceled')).state;

CREATE TABLE t.item (n serial, account_id bigint, key text, amount bigint, remark text);
INSERT INTO t.item (account_id, key, amount, remark) VALUES
    (1, 'z', 60, 'comes first, although its key sorts last'),
    (1, 'big', 60, 'exceeds the rest'),
    (1, 'a', 30, 'takes the rest'),
    (1, 'z', 60, 'repeats an item'),
    (1, 'z', 1, 'reuses its key'),
    (1, 'big', 60, 'repeats the refused item'),
    (1, 'big', 5, 'reuses its key'),
    (1, 'single', 10, 'repeats the single call'),
    (1, 'single', 9, 'reuses its key'),
    (1, 'canceled', 1, 'was abandoned'),
    (2, 'big', 101, 'is new for this account'),
    (99, 'k', 1, 'has no account'),
    (99, 'k', 2, 'has no account'),
    (NULL, 'k', 1, 'is invalid'),
    (3, NULL, 1, 'is invalid'),
    (3, '', 1, 'is invalid'),
    (3, repeat('x', 256), 1, 'is invalid'),
    (3, 'k', NULL, 'is invalid'),
    (3, 'k', 0, 'is invalid'),
    (3, 'k', 100, 'has the key of invalid items');
CREATE VIEW t.delivery AS
    SELECT i.remark, b.verdict, b.replayed, b.response, b.sqlstate, b.request_key IS NOT DISTINCT FROM i.key AS same_key
      FROM debit_batch(ARRAY(SELECT account_id FROM t.item ORDER BY n), ARRAY(SELECT key FROM t.item ORDER BY n),
                       ARRAY(SELECT amount FROM t.item ORDER BY n)) AS b
      JOIN t.item AS i ON i.n = b.ordinality ORDER BY i.n;
TABLE t.delivery;
SELECT * FROM t.store();

-- After a top-up, a redelivery gets the same results. It writes nothing, also for the items that have failed.
UPDATE account SET balance = 1000;
BEGIN;
TABLE t.delivery;
SELECT pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing;
COMMIT;
BEGIN READ ONLY;
SELECT count(*) FILTER (WHERE replayed) AS replayed, count(*) FILTER (WHERE sqlstate = '23503') AS missing FROM t.delivery;
SELECT code FROM t.attempt($$SELECT debit_batch('{1}', '{new}', '{1}')$$);
COMMIT;

-- The single calls replay a success, and raise a refusal although the balance now suffices.
SELECT debit_once(1, 'z', 60);
SELECT code, reason, message, hint FROM t.attempt($$SELECT debit_once(1, 'big', 60)$$);
SELECT code, reason FROM t.attempt($$SELECT debit_request(1, 'big', 60)$$);
SELECT code, reason, detail FROM t.attempt($$SELECT debit_once(1, 'big', 5)$$);
SELECT * FROM t.store();

-- Lookups and views show the refusal.
SELECT state, replayed, response, http_status, sqlstate, message FROM find_request('1', 'debit:v1', 'big')
 UNION ALL
SELECT state, replayed, response, http_status, sqlstate, message FROM abandon_request('1', 'debit:v1', 'big');
SELECT state, response FROM idempotency_keys WHERE scope = '1' AND request_key = 'big';
SELECT left(line, 7), line ~ 'P0001' AS names_the_error FROM explain_request('1', 'debit:v1', 'big') AS line;
SELECT count(*) AS problems FROM verify_idempotency() WHERE table_name = 'request_result';

-- A refusal is erased and purged like a success.
SELECT FROM configure_operation('debit:v1', '{"retention": "1 day", "tombstone_retention": "30 days"}');
SELECT verdict FROM debit_batch('{3}', '{erased}', '{5000}');
SELECT forget_request('3', 'debit:v1', 'erased');
UPDATE request_result SET created_at = now() - interval '2 days' WHERE account_id = 2;
CALL purge_idempotency();
SELECT verdict, sqlstate FROM debit_batch('{1,2,3}', '{big,big,erased}', '{60,101,5000}');

-- The arrays.
SELECT count(*) FROM debit_batch('{}', '{}', '{}');
SELECT ordinality, request_key, response FROM debit_batch('[0:1]={3,3}', '[5:6]={p,q}', '{1,2}');
SELECT code, message
  FROM unnest(ARRAY[$$NULL, '{}', '{}'$$, $$'{}', NULL, '{}'$$, $$'{}', '{}', NULL$$, $$'{1}', '{a,b}', '{1,1}'$$,
                    $$'{1}', '{a}', '{1,1}'$$, $$'{{1}}', '{a}', '{1}'$$,
                    $$'{1}', array_fill('a'::text, '{10001}'), '{1}'$$]) AS arguments,
       t.attempt(format('SELECT debit_batch(%s)', arguments));

-- The largest amounts.
INSERT INTO account VALUES (4, 9223372036854775807);
SELECT verdict, response FROM debit_batch('{4,4,4}', '{a,b,c}', '{9223372036854775806,9223372036854775807,1}');

-- A rollback frees the keys, also those of refusals.
BEGIN;
SELECT verdict FROM debit_batch('{3,3}', '{undone,declined}', '{1,5000}');
ROLLBACK;
SELECT count(*) FROM request_result WHERE request_key IN ('undone', 'declined');

-- Each account is updated once, and not at all if its items are refused.
CREATE TABLE t.update (account_id bigint, total bigint);
CREATE FUNCTION t.note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO t.update VALUES (NEW.account_id, OLD.balance - NEW.balance);
    RETURN NULL;
END $$;
CREATE TRIGGER note AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION t.note();
SELECT verdict FROM debit_batch('{1,2,1,3,1}', '{t1,t2,t3,t4,t5}', '{1,5000,2,7,4}');
SELECT * FROM t.update ORDER BY 1;

-- If a trigger suppresses the update, the batch fails instead of reporting debits that did not happen.
CREATE FUNCTION t.suppress() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER suppress BEFORE UPDATE ON account FOR EACH ROW WHEN (NEW.account_id = 3) EXECUTE FUNCTION t.suppress();
SELECT code, message FROM t.attempt($$SELECT debit_batch('{1,3}', '{s1,s2}', '{1,1}')$$);
