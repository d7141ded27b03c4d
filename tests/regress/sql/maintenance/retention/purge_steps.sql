\i tests/regress/helpers/start.psql
-- idempotency_purge_step purges one batch of one table. The Python package calls it in both editions.
SELECT FROM configure_operation('accept:v1', '{"retention": "1 day"}');
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
SELECT 's', n, CASE WHEN n <= 5 THEN '2001-01-01' ELSE now() END FROM generate_series(1, 6) AS n;

-- A round continues until next_round is NULL, and its steps report each purged record once.
WITH RECURSIVE step AS (
    SELECT * FROM idempotency_purge_step(2, NULL)
     UNION ALL
    SELECT n.* FROM step AS s, LATERAL (SELECT * FROM idempotency_purge_step(2, s.next_round) WHERE s.next_round > 0 OFFSET 0) AS n
)
SELECT * FROM step ORDER BY next_round, purged;
SELECT message_id FROM accepted_message;

-- A round that was never begun ends at once, and later purges still work.
SELECT * FROM idempotency_purge_step(1, 9223372036854775807);
SELECT purge_idempotency_batch(1);

-- The batch size must be positive.
SELECT idempotency_purge_step(0, NULL);
SELECT idempotency_purge_step(NULL, NULL);
