-- The library checks the result type with which a function is declared.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);
SELECT (debit_request(1, 'c', 1)).state, (run_sql_once('s', 'pay:v1', 'r2', '1', 'SELECT 3')).state;

-- If a column's type was changed, a call that has a value for it fails with 42804.
ALTER TYPE idempotency_outcome ALTER ATTRIBUTE response TYPE text;
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT debit_request(1, 'c', 1)$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT debit_request(1, 'new', 1)$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT state FROM find_request('s', 'pay:v1', 'r2')$$) AS a;
SELECT (abandon_request('s', 'pay:v1', 'burnt')).state;
ALTER TYPE idempotency_outcome ALTER ATTRIBUTE response TYPE jsonb;
SELECT (debit_request(1, 'c', 1)).response = debit_once(1, 'c', 1) AS as_before;
-- The C function also works if it is declared with RETURNS TABLE or OUT parameters. A scalar result type raises 42804.
SELECT probin AS library FROM pg_proc WHERE proname = 'debit_request' \gset
SELECT prosrc AS symbol FROM pg_proc WHERE proname = 'debit_request' \gset
CREATE FUNCTION as_table(bigint, text, bigint) RETURNS TABLE (state text, replayed bool, response jsonb)
    LANGUAGE c AS :'library', :'symbol';
CREATE FUNCTION as_out(bigint, text, bigint, OUT state text, OUT replayed bool, OUT response jsonb)
    LANGUAGE c AS :'library', :'symbol';
CREATE FUNCTION as_text(bigint, text, bigint) RETURNS text LANGUAGE c AS :'library', :'symbol';
ALTER EXTENSION idempotency ADD FUNCTION as_table(bigint, text, bigint);
ALTER EXTENSION idempotency ADD FUNCTION as_out(bigint, text, bigint);
ALTER EXTENSION idempotency ADD FUNCTION as_text(bigint, text, bigint);
SELECT state, replayed FROM as_table(1, 'c', 1);
SELECT state, replayed FROM as_out(1, 'c', 1);
SELECT (as_out(1, 'c', 1)).replayed;
SELECT a.code FROM t.attempt($$SELECT as_text(1, 'c', 1)$$) AS a;
