-- The planner rejects a query that can discard a row after accepting its message.
\i tests/regress/helpers/start.psql
CREATE TABLE customer AS SELECT 1 AS customer_id, 'x' AS name;
CREATE TABLE staged (id text, customer_id int, body jsonb) PARTITION BY HASH (id);
CREATE TABLE staged_0 PARTITION OF staged FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE staged_1 PARTITION OF staged FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE VIEW due AS SELECT s.* FROM staged AS s JOIN customer USING (customer_id);
-- Plans each statement, with the call in place of NEW.
CREATE FUNCTION t.plan(VARIADIC statements text[]) RETURNS TABLE (code text, statement text) LANGUAGE sql AS $$
    SELECT a.code, s
      FROM unnest(statements) AS s, t.attempt('EXPLAIN ' || replace(s, 'NEW', 'accept_message(''s'', id)')) AS a
$$;

-- Rejected.
SELECT * FROM t.plan(
    $$SELECT FROM staged JOIN customer USING (customer_id) WHERE NEW$$,
    $$SELECT FROM due WHERE NEW$$,
    $$SELECT FROM staged WHERE customer_id IN (SELECT customer_id FROM customer) AND NEW$$,
    $$SELECT FROM staged LEFT JOIN customer USING (customer_id) WHERE name IS NULL AND NEW$$,
    $$SELECT FROM customer LEFT JOIN staged ON name = 'x' AND NEW$$,
    $$UPDATE customer AS c SET name = id FROM staged AS s WHERE s.customer_id = c.customer_id AND NEW$$,
    $$SELECT FROM staged WHERE NEW ORDER BY customer_id LIMIT 1$$,
    $$SELECT FROM staged WHERE NEW GROUP BY customer_id LIMIT 1$$,
    $$SELECT FROM staged WHERE accept_position('s', id, customer_id) OFFSET 1$$,
    $$MERGE INTO customer USING staged ON name = id WHEN MATCHED AND NEW THEN DELETE$$);

-- Allowed, because every accepted row is kept.
SELECT * FROM t.plan(
    $$SELECT FROM staged WHERE customer_id > 0 AND NEW ORDER BY id$$,
    $$SELECT FROM staged WHERE NEW LIMIT 1$$,
    $$SELECT max(id) FROM staged WHERE NEW$$,
    $$SELECT FROM staged WHERE NEW ORDER BY id LIMIT ALL$$,
    $$SELECT FROM (SELECT * FROM staged WHERE NEW OFFSET 0) AS s$$,
    $$SELECT FROM (SELECT * FROM due ORDER BY id LIMIT 5) AS s WHERE NEW$$,
    $$SELECT NEW FROM due ORDER BY id LIMIT 5$$,
    $$SELECT FROM staged LEFT JOIN customer USING (customer_id) WHERE NEW$$,
    $$SELECT FROM customer RIGHT JOIN staged USING (customer_id) WHERE NEW$$,
    $$SELECT FROM staged JOIN customer USING (customer_id) WHERE accept_message(name, id)$$,
    $$SELECT FROM staged, (SELECT 1) AS constants WHERE NEW$$,
    $$SELECT FROM staged, jsonb_array_elements(body) WHERE NEW$$,
    $$MERGE INTO customer USING staged ON name = id WHEN NOT MATCHED AND NEW THEN INSERT VALUES (1, id)$$);
