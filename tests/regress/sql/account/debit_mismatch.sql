-- Reusing a key with another amount raises a mismatch and changes nothing.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);

SELECT debit_once(1, 'checkout-42', 100);

SELECT statement, a.code, a.reason, a.message
  FROM (VALUES (1, $$SELECT debit_once(1, 'checkout-42', 101)$$),
               (2, $$SELECT debit_once(1, 'checkout-42', 99)$$),
               (3, $$SELECT debit_once(1, 'checkout-42', 1000000)$$),
               (4, $$SELECT debit_once(1, 'checkout-42', 9223372036854775807)$$),
               (5, $$SELECT state FROM debit_request(1, 'checkout-42', 101)$$)) AS v (n, statement),
       t.attempt(statement) AS a
 ORDER BY n;

-- In the full error, DETAIL names the differing path and HINT says what to do.
\x on
SELECT code, reason, message, detail, hint
  FROM t.attempt($$SELECT debit_once(1, 'checkout-42', 101)$$);
\x off

-- After the mismatches, the original request still replays.
SELECT debit_once(1, 'checkout-42', 100);
SELECT * FROM t.store();

-- Arguments are validated first: a negative amount with a used key is an invalid argument, not a mismatch.
SELECT a.code, a.reason, a.message
  FROM t.attempt($$SELECT debit_once(1, 'checkout-42', -100)$$) AS a;
