# The wait timeout also applies if the key's holder is still in a speculative insert. Here an added unique index makes
# the holder wait for a third transaction, and the caller times out while that transaction is open.

setup
{
    INSERT INTO account VALUES (1, 1000), (2, 1000);
    CREATE UNIQUE INDEX own_request ON idempotency_record (request_key);
    CREATE UNIQUE INDEX own_result ON request_result (request_key);
    CREATE UNIQUE INDEX own_message ON processed_message (message_id);
    CREATE UNIQUE INDEX own_accepted ON accepted_message (message_id);
    CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT request';
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN coalesce(result, 'nothing');
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' | ', SQLSTATE, nullif(reason, ''));
    END $$;
}
teardown
{
    DROP INDEX own_request, own_result, own_message, own_accepted;
    DROP FUNCTION pay;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM accepted_message;
    DELETE FROM account;
}

session dba
step d_begin { BEGIN; }
step d_request { INSERT INTO idempotency_record (scope, operation, request_key, state) VALUES ('other', 'test:v1', 'k', 'completed'); }
step d_result { INSERT INTO request_result (account_id, operation, request_key, request, response) VALUES (2, 'debit:v1', 'k', '1', '1'); }
step d_message { INSERT INTO processed_message (subscriber, message_id, account_id) VALUES ('other', '00000000-0000-0000-0000-000000000001', 2); }
step d_accepted { INSERT INTO accepted_message (subscriber, message_id) VALUES ('other', 'm'); }
step d_commit { COMMIT; }
step d_rollback { ROLLBACK; }

session holder
step h_request { SELECT told($$SELECT state || ' ' || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step h_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step h_message { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step h_accept { SELECT told($$SELECT accept_message('s', 'm')$$); }

# The statement_timeout only keeps the test from hanging. RESET ALL is needed because sessions persist
# across permutations.
session caller
setup { RESET ALL; SET statement_timeout = '60s'; }
step c_no { SET idempotency.wait_timeout = 0; }
step c_time { SET idempotency.wait_timeout = '300ms'; }
step c_long { SET idempotency.wait_timeout = '60s'; }
step c_lock { SET idempotency.wait_timeout = '60s'; SET lock_timeout = '50ms'; }
step c_begin { BEGIN; }
step c_commit { COMMIT; }
step c_request { SELECT told($$SELECT state || ' ' || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step c_request_no { SELECT told($$SELECT state || ' ' || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1', wait_timeout => '0')$$); }
step c_request_time { SELECT told($$SELECT state || ' ' || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1', wait_timeout => '300 ms')$$); }
step c_run_no { SELECT told($$SELECT state || ' ' || replayed FROM run_once('s', 'test:v1', 'k', '[]', 'pay(jsonb)', wait_timeout => '0')$$); }
step c_reserve_no { SELECT told($$SELECT state FROM reserve_request('s', 'test:v1', 'k', '[]', wait_timeout => '0')$$); }
step c_abandon_no { SELECT told($$SELECT state FROM abandon_request('s', 'test:v1', 'k', wait_timeout => '0')$$); }
step c_find { SELECT count(*) FROM find_request('s', 'test:v1', 'k'); }
step c_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step c_abandon_debit { SELECT told($$SELECT state FROM abandon_request('1', 'debit:v1', 'k')$$); }
step c_message { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step c_accept { SELECT told($$SELECT accept_message('s', 'm')$$); }
step c_accept_many { SELECT told($$SELECT string_agg(verdict, ' ') FROM accept_messages('s', ARRAY['l', 'm'])$$); }
step c_consume_batch { SELECT told($$SELECT string_agg(verdict, ' ') FROM consume_batch('s', ARRAY['k', 'm'], NULL, 'pay(jsonb)')$$); }
# Uses another key, which nobody holds.
step c_other { SELECT told($$SELECT state || ' ' || replayed FROM run_sql_once('s', 'test:v1', 'other', '[]', 'SELECT 1', wait_timeout => '0')$$); }
step c_done { SELECT 'done' AS c; }

session oracle
step total { SELECT array_agg(balance ORDER BY account_id) AS balances, (SELECT count(*) FROM request_result) AS requests,
                    (SELECT count(*) FROM processed_message) AS messages,
                    (SELECT string_agg(concat(scope, ' ', request_key, ' ', state), ', ' ORDER BY scope, request_key) FROM idempotency_record) AS records FROM account; }

# With a timeout of 0, the caller fails immediately with 55P03.
permutation d_begin d_request h_request c_request_no c_run_no c_reserve_no c_abandon_no c_find c_other d_rollback c_request_no total
permutation d_begin d_request h_request c_no c_request d_commit c_request total
permutation d_begin d_result h_debit c_no c_debit c_abandon_debit d_rollback c_debit total
permutation d_begin d_message h_message c_no c_message d_rollback c_message total
permutation d_begin d_accepted h_accept c_no c_accept c_accept_many c_consume_batch d_rollback c_accept c_accept_many c_consume_batch total
# If the caller catches that error, its transaction can continue and commit.
permutation d_begin d_request h_request c_begin c_request_no c_other c_commit d_rollback c_request_no total
# The holder is blocked for longer than the timeout, so the caller fails with 55P03. A later retry replays.
permutation d_begin d_request h_request c_request_time(*) c_done d_rollback c_request total
permutation d_begin d_result h_debit c_time c_debit(*) c_done c_abandon_debit(*) c_done d_rollback c_debit total
permutation d_begin d_message h_message c_time c_message(*) c_done d_rollback c_message total
# A shorter lock_timeout ends the wait first.
permutation d_begin d_request h_request c_lock c_request(*) c_done d_rollback c_request total
# With a long timeout or none, the caller waits for the holder, and then replays.
permutation d_begin d_request h_request c_long c_request d_rollback total
permutation d_begin d_result h_debit c_debit d_rollback total
