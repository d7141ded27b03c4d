-- A consumer that inserts batches directly into processed_message can be used together with consume_once().
\i tests/regress/helpers/start.psql
\pset null '(null)'
INSERT INTO account VALUES (1, 100), (2, 0);
CREATE TABLE incoming (message_id uuid, account_id bigint, amount bigint);
INSERT INTO incoming VALUES
    ('00000000-0000-0000-0000-000000000001', 1, 10),
    ('00000000-0000-0000-0000-000000000002', 1, 20),
    ('00000000-0000-0000-0000-000000000003', 2, 30);

-- consume_once() has already applied one message of the batch, so the batch skips it.
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000002', 1, 20);

PREPARE consume_batch AS
WITH accepted AS (
    INSERT INTO processed_message
    SELECT 'billing', message_id, account_id FROM incoming
    ON CONFLICT DO NOTHING
    RETURNING message_id, account_id),
credit AS (
    SELECT a.account_id, sum(i.amount)::bigint AS amount
      FROM accepted AS a JOIN incoming AS i USING (message_id)
     GROUP BY a.account_id),
applied AS (
    UPDATE account AS a SET balance = a.balance + c.amount
      FROM credit AS c WHERE c.account_id = a.account_id
    RETURNING a.account_id, c.amount, a.balance)
SELECT * FROM applied ORDER BY account_id;
EXECUTE consume_batch;
EXECUTE consume_batch;
SELECT * FROM t.store();

-- An INSERT that names only the subscriber, message ID and account also works.
INSERT INTO processed_message (subscriber, message_id, account_id)
VALUES ('billing', '00000000-0000-0000-0000-000000000004', 2) ON CONFLICT DO NOTHING;

-- consume_once() treats each of these IDs as a redelivery, but reports a mismatch if the account differs.
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000001', 1, 10);
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000002', 1, 20);
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000003', 2, 30);
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000003', 2, 30, '{"kept": "no"}');
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000004', 2, 40);
SELECT a.code, a.reason, substring(a.detail FROM 'Differing paths: .*') AS paths
  FROM t.attempt($$SELECT consume_once('billing', '00000000-0000-0000-0000-000000000003',
                                       1, 30)$$) AS a;
-- Another subscriber can still consume the same message ID.
SELECT consume_once('audit', '00000000-0000-0000-0000-000000000003', 2, 30);
SELECT * FROM t.store();
