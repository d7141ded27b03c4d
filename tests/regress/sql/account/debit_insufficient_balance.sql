-- A debit that exceeds the balance raises P0001, stores nothing and leaves its key free.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 100), (2, 0);

SELECT statement, a.code, a.reason, a.message,
       strpos(a.detail, a.reason) > 0 AS reason_in_detail, a.hint <> '' AS hinted,
       concat(a.detail, a.hint) ~ '[0-9]' AS tells_figures
  FROM (VALUES (1, $$SELECT debit_once(1, 'k', 101)$$),
               (2, $$SELECT state FROM debit_request(1, 'k', 101)$$),
               (3, $$SELECT debit_once(2, 'k', 1)$$),
               (4, $$SELECT debit_once(1, 'k', 9223372036854775807)$$)) AS v (n, statement),
       t.attempt(statement) AS a
 ORDER BY n;
SELECT * FROM t.store();

-- The same error is raised outside an exception block.
SELECT debit_once(1, 'k', 101);
\echo :LAST_ERROR_SQLSTATE
SELECT * FROM t.store();

-- The key can still be used: for the same request once the balance suffices, or for a different amount.
UPDATE account SET balance = balance + 1 WHERE account_id = 1;
SELECT debit_once(1, 'k', 101);
SELECT debit_once(2, 'k', 1);
\echo :LAST_ERROR_SQLSTATE
UPDATE account SET balance = 5 WHERE account_id = 2;
SELECT debit_once(2, 'k', 2);

-- A debit of the entire balance succeeds, and a further debit of 1 fails.
SELECT debit_once(2, 'k2', 3);
SELECT debit_once(2, 'k3', 1);
\echo :LAST_ERROR_SQLSTATE
SELECT * FROM t.store();
