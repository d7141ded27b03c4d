# Concurrent DDL does not make the extension raise an internal error (XX000). The extension is dropped during calls, and
# tables are altered after a transaction has taken its snapshot.
#
# The XX000 errors in the expected output come from PostgreSQL, before any of the extension's code runs: the parser
# looks up a function's result type, waits for the session that is dropping it, and finds it gone. The same happens
# when the server locks the view that the stored body of explain_request() reads.

setup { SET client_min_messages = warning; }
setup { DROP EXTENSION IF EXISTS idempotency CASCADE; }
setup { CREATE EXTENSION idempotency SCHEMA public; }
# Drop the views, because PostgreSQL cannot change the type of a column that a view uses.
setup
{
    ALTER EXTENSION idempotency DROP VIEW idempotency_keys;
    ALTER EXTENSION idempotency DROP VIEW idempotency_estimate;
    ALTER EXTENSION idempotency DROP VIEW idempotency_attention;
    ALTER EXTENSION idempotency DROP VIEW idempotency_metrics;
    ALTER EXTENSION idempotency DROP VIEW idempotency_unfinished_attempt;
    ALTER EXTENSION idempotency DROP VIEW idempotency_recoverable_attempt;
    ALTER EXTENSION idempotency DROP FUNCTION find_recoverable_attempts;
    DROP FUNCTION find_recoverable_attempts;
    DROP VIEW idempotency_keys, idempotency_estimate, idempotency_attention, idempotency_metrics, idempotency_unfinished_attempt,
              idempotency_recoverable_attempt;
}
setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN coalesce(result, 'nothing');
    EXCEPTION WHEN internal_error THEN
        RETURN concat_ws(' | ', SQLSTATE, regexp_replace(SQLERRM, '\d+', 'N', 'g'));
    WHEN OTHERS THEN
        RETURN 'an error that has a name';
    END $$;
    CREATE FUNCTION ways() RETURNS TABLE (table_name text, known boolean) LANGUAGE plpgsql AS $$
    BEGIN
        RETURN QUERY EXECUTE 'SELECT a.table_name, a.access IN (''direct'', ''spi'') FROM idempotency_table_access() AS a';
    EXCEPTION WHEN internal_error THEN
        RETURN QUERY SELECT SQLSTATE || ' | ' || regexp_replace(SQLERRM, '\d+', 'N', 'g'), false;
    WHEN OTHERS THEN
        RETURN QUERY SELECT 'an error that has a name', true;
    END $$;
}
teardown
{
    DROP FUNCTION told;
    DROP FUNCTION ways;
}

session caller
step c_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step c_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 AS snapshot; }
step c_begin { BEGIN; SELECT 1 AS snapshot; }
step c_debit { SELECT told($$SELECT debit_once(1, 'k', 1)$$); }
step c_message { SELECT told($$SELECT consume_once('s', md5('k')::uuid, 1, 1)$$); }
step c_request { SELECT told($$SELECT state FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 7')$$); }
step c_find { SELECT told($$SELECT state FROM find_request('s', 'test:v1', 'k')$$); }
step c_abandon { SELECT told($$SELECT state FROM abandon_request('s', 'test:v1', 'k')$$); }
step c_accept { SELECT told($$SELECT accept_message('s', 'k')$$); }
step c_position { SELECT told($$SELECT accept_position('s', 'log', 1)$$); }
step c_attempt { SELECT told($$SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '1')$$); }
step c_purge { SELECT told($$SELECT purge_idempotency_batch(1)$$); }
step c_forget { SELECT told($$SELECT forget_scope('s')$$); }
step c_explain { SELECT told($$SELECT explain_request('s', 'test:v1', 'k')$$); }
step c_verify { SELECT told($$SELECT count(*) FROM verify_idempotency()$$); }
step c_spi { SET idempotency.table_access = 'spi'; }
step c_auto { RESET idempotency.table_access; }
step c_ways { SELECT * FROM ways(); }
step c_commit { COMMIT; }

session dba
step d_begin { BEGIN; }
step d_drop { DROP EXTENSION idempotency CASCADE; }
step d_again { CREATE EXTENSION idempotency SCHEMA public; }
step d_rename { ALTER TABLE request_result RENAME TO renamed; }
step d_drop_constraint { ALTER TABLE account DROP CONSTRAINT account_balance_check; }
step d_add_constraint { ALTER TABLE account ADD CONSTRAINT extra CHECK (balance > -1); ALTER TABLE request_result ADD CONSTRAINT extra CHECK (request_key <> ''); }
step d_index { CREATE INDEX extra ON idempotency_record (created_at); }
step d_trigger { CREATE TRIGGER extra BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger(); }
step d_default { ALTER TABLE request_result ALTER COLUMN request SET DEFAULT '1'; }
step d_type { ALTER TABLE idempotency_record ALTER COLUMN http_status TYPE bigint; }
step d_commit { COMMIT; }

# The extension is dropped while each function is called, in a session's first call and in later ones.
permutation d_begin d_drop c_debit d_commit
permutation d_begin d_drop c_message d_commit
permutation d_begin d_drop c_request d_commit
permutation d_begin d_drop c_find d_commit
permutation d_begin d_drop c_abandon d_commit
permutation d_begin d_drop c_accept d_commit
permutation d_begin d_drop c_position d_commit
permutation d_begin d_drop c_attempt d_commit
permutation d_begin d_drop c_purge d_commit
permutation d_begin d_drop c_forget d_commit
permutation d_begin d_drop c_explain d_commit
permutation d_begin d_drop c_verify d_commit
permutation c_position d_begin d_drop c_attempt d_commit
permutation c_debit d_begin d_drop c_purge d_commit
permutation d_begin d_drop c_spi c_debit d_commit c_auto
permutation d_begin d_drop c_ways d_commit
# The session has already used the table, through SPI or directly.
permutation c_spi c_debit c_auto d_begin d_drop c_debit d_commit
permutation c_debit d_begin d_drop c_debit d_commit
permutation c_request d_begin d_drop c_request d_commit
# The session has used another table, and now makes its first call on this one.
permutation c_request d_begin d_drop c_debit d_commit
permutation c_request d_begin d_drop c_message d_commit
permutation c_debit d_begin d_drop c_request d_commit
permutation c_debit d_begin d_drop c_find d_commit
permutation c_debit d_begin d_drop c_ways d_commit
permutation c_request d_begin d_rename c_debit d_commit
# The extension is dropped and recreated while a call waits.
permutation d_begin d_drop d_again c_debit d_commit c_debit
permutation c_request d_begin d_drop d_again c_request d_commit c_request

# idempotency_table_access() runs in a transaction that began before the tables were altered.
permutation c_rr d_add_constraint c_ways c_commit c_ways
permutation c_serializable d_add_constraint c_ways c_commit
permutation c_rr d_drop_constraint c_ways c_commit
permutation c_rr d_index d_trigger c_ways c_commit
permutation c_rr d_default d_type c_ways c_commit
permutation c_begin d_add_constraint c_ways c_debit c_commit
