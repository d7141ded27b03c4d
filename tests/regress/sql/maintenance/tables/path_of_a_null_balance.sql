-- A damaged table holds a NULL balance, although the catalog forbids it. Direct access leaves that row to SQL, so a
-- credit does not take the balance for 0.
\i tests/regress/helpers/start.psql
UPDATE pg_attribute SET attnotnull = false WHERE attrelid = 'account'::regclass AND attname = 'balance';
INSERT INTO account VALUES (1, NULL);
UPDATE pg_attribute SET attnotnull = true WHERE attrelid = 'account'::regclass AND attname = 'balance';
SELECT result, code FROM t.attempt($$SELECT consume_once('s', md5('')::uuid, 1, 5)$$);
SELECT balance IS NULL AS is_unchanged, (SELECT count(*) FROM processed_message) AS messages FROM account;

DROP EXTENSION idempotency CASCADE;
