# REINDEX locks a table in SHARE mode and then locks its indexes. To avoid a deadlock, a call that inserts after its
# lookup must not hold the index while it waits for the table, just like INSERT ... ON CONFLICT. A replay waits only for
# what a SELECT would wait for.

setup
{
    INSERT INTO account VALUES (1, 1000);
    SELECT debit_once(1, 'old', 1) ->> 'balance' AS balance, consume_once('s', '00000000-0000-0000-0000-000000000002', 1, 1) AS credited,
           (SELECT state FROM run_sql_once('s', 'test:v1', 'old', '[]', 'SELECT 1')) AS state;
    CREATE FUNCTION echo(jsonb) RETURNS jsonb RETURN $1;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN coalesce(result, 'nothing');
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        RETURN SQLSTATE;
    END $$;
}
teardown
{
    DROP FUNCTION told, echo;
    DROP INDEX IF EXISTS extra;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM accepted_message;
    DELETE FROM account;
}

session holder
step h_begin { BEGIN; }
step h_debit { SELECT debit_once(1, 'k', 100); }
step h_message { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50); }
step h_request { SELECT state FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1'); }
step h_accept { SELECT accept_message('s', 'k'); }
step h_lock { LOCK TABLE account IN ACCESS EXCLUSIVE MODE; }
step h_rollback { ROLLBACK; }
step h_commit { COMMIT; }

# The statement_timeout only keeps the test from hanging.
session caller
setup { SET deadlock_timeout = '50ms'; SET statement_timeout = '15s'; }
step c_ever { SET idempotency.wait_timeout = -1; }
step c_long { SET idempotency.wait_timeout = '60s'; }
step c_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step c_message { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step c_request { SELECT told($$SELECT state FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step c_accept { SELECT told($$SELECT accept_message('s', 'k')$$); }
step c_accept_many { SELECT told($$SELECT string_agg(verdict, ' ') FROM accept_messages('s', ARRAY['j', 'k'])$$); }
step c_consume_batch { SELECT told($$SELECT string_agg(verdict, ' ') FROM consume_batch('s', ARRAY['j', 'k'], NULL, 'echo(jsonb)')$$); }
step c_reserve { SELECT told($$SELECT r.state || ' ' || c.state FROM reserve_request('s', 'test:v1', 'k', '[]') AS r, complete_request('s', 'test:v1', 'k', '1') AS c$$); }
step c_abandon { SELECT told($$SELECT state FROM abandon_request('s', 'test:v1', 'k')$$); }
step c_done { SELECT 'done' AS c; }
# Replays and lookups.
step c_debit_again { SELECT told($$SELECT debit_once(1, 'old', 1)$$); }
step c_message_again { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000002', 1, 1)$$); }
step c_request_again { SELECT told($$SELECT state FROM run_sql_once('s', 'test:v1', 'old', '[]', 'SELECT 1')$$); }
step c_reserve_again { SELECT told($$SELECT state FROM reserve_request('s', 'test:v1', 'old', '[]')$$); }
step c_find { SELECT told($$SELECT state FROM find_request('s', 'test:v1', 'old')$$); }
step c_find_debit { SELECT told($$SELECT state FROM find_request('1', 'debit:v1', 'old')$$); }
step c_abandon_again { SELECT told($$SELECT state FROM abandon_request('s', 'test:v1', 'old')$$); }

session dba
setup { SET deadlock_timeout = '10s'; }
step d_begin { BEGIN; }
step d_reindex_results { REINDEX TABLE request_result; }
step d_reindex_messages { REINDEX TABLE processed_message; }
step d_reindex_records { REINDEX TABLE idempotency_record; }
step d_reindex_accepted { REINDEX TABLE accepted_message; }
step d_reindex_account { REINDEX TABLE account; }
step d_create { CREATE INDEX extra ON request_result (created_at); }
step d_create_records { CREATE INDEX extra ON idempotency_record (created_at); }
step d_create_messages { CREATE INDEX extra ON processed_message (processed_at); }
step d_create_account { CREATE INDEX extra ON account (balance); }
step d_commit { COMMIT; }
step d_done { SELECT 'done' AS d; }

session oracle
step total { SELECT balance, (SELECT count(*) FROM request_result) AS requests, (SELECT count(*) FROM processed_message) AS messages,
                    (SELECT count(*) FROM idempotency_record) AS records FROM account; }

# A call with a timeout and a REINDEX both wait for the key's holder. Both finish, without a deadlock.
permutation c_long h_begin h_debit c_debit(d_reindex_results) d_reindex_results h_rollback d_done c_done total
permutation c_long h_begin h_message c_message(d_reindex_messages) d_reindex_messages h_rollback d_done c_done total
permutation c_long h_begin h_request c_request(d_reindex_records) d_reindex_records h_rollback d_done c_done total
permutation c_long h_begin h_accept c_accept(d_reindex_accepted) d_reindex_accepted h_rollback d_done c_done total
permutation c_long h_begin h_accept c_accept_many(d_reindex_accepted) d_reindex_accepted h_rollback d_done c_done total
permutation c_long h_begin h_accept c_consume_batch(d_reindex_accepted) d_reindex_accepted h_rollback d_done c_done total
permutation c_long h_begin h_request c_reserve(d_reindex_records) d_reindex_records h_rollback d_done c_done total
permutation c_long h_begin h_request c_abandon(d_reindex_records) d_reindex_records h_rollback d_done c_done total
# The same holds for a call without a timeout.
permutation c_ever h_begin h_debit c_debit d_reindex_results(c_debit) h_rollback d_done c_done total
permutation c_ever h_begin h_request c_request d_reindex_records(c_request) h_commit d_done c_done total
# The same holds for a REINDEX of account, which the call has read or whose row it has locked.
permutation c_ever h_begin h_debit c_debit(d_reindex_account) d_reindex_account h_rollback d_done c_done total
permutation c_ever h_begin h_message c_message(d_reindex_account) d_reindex_account h_rollback d_done c_done total
permutation c_long h_begin h_debit c_debit(d_reindex_account) d_reindex_account h_rollback d_done c_done total
# A call that waits for a lock on account has already locked its record table, like an INSERT with a foreign key, so a
# REINDEX of that table waits for it. The first replay lets the session cache the tables' metadata.
permutation c_ever c_debit_again h_begin h_lock c_debit d_reindex_results(c_debit) h_commit d_done c_done total
permutation c_ever c_message_again h_begin h_lock c_message d_reindex_messages(c_message) h_commit d_done c_done total

# During CREATE INDEX, replays and lookups do not wait, but first calls do.
permutation d_begin d_create c_debit_again c_find_debit c_debit d_commit total
permutation d_begin d_create_messages c_message_again c_message d_commit total
permutation d_begin d_create_records c_request_again c_reserve_again c_find c_abandon_again c_request d_commit total
permutation d_begin d_create_account c_debit_again c_message_again c_find_debit c_debit d_commit total
