# Deterministic races in a speculative insert. An added expression index pauses the insert at a gate,
# before or after the primary key's entry is made. The loser removes its row and behaves like a later
# caller. A waiter waits until the holder finishes.

setup
{
    INSERT INTO account VALUES (1, 1000);
    -- The function's result is constant, so it can be declared IMMUTABLE. Only its duration varies.
    CREATE FUNCTION gate(n timestamptz) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$
    BEGIN
        IF current_setting('app.gate', true) = 'closed' THEN
            PERFORM pg_advisory_lock_shared(1);
            PERFORM pg_advisory_unlock_shared(1);
        END IF;
        RETURN 1;
    END $$;
    CREATE INDEX own_result ON request_result (gate(created_at));
    CREATE INDEX own_message ON processed_message (gate(processed_at));
    CREATE INDEX own_record ON idempotency_record (gate(created_at));
    CREATE INDEX own_accepted ON accepted_message (gate(accepted_at));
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
    DROP INDEX own_result, own_message, own_record, own_accepted;
    DROP FUNCTION gate;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM accepted_message;
    DELETE FROM account;
}

session keeper
step k_close { SELECT FROM pg_advisory_lock(1); }
step k_open { SELECT FROM pg_advisory_unlock(1); }
# A rebuilt primary key index has a higher OID, so it is updated after the added index.
step k_results { REINDEX INDEX CONCURRENTLY request_result_pkey; }
step k_messages { REINDEX INDEX CONCURRENTLY processed_message_pkey; }
step k_records { REINDEX INDEX CONCURRENTLY idempotency_record_pkey; }
step k_accepted { REINDEX INDEX CONCURRENTLY accepted_message_pkey; }
step k_cancel { SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'advisory'; }
# A canceled session needs time to end its step. The marker on k_cancel makes this session's next step wait for that.
step k_await { }

session slow
setup { SET app.gate = 'closed'; SET statement_timeout = '20s'; }
step s_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step s_message { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step s_request { SELECT told($$SELECT state || ' ' || replayed || ' ' || response FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step s_accept { SELECT told($$SELECT accept_message('s', 'm')$$); }
step s_accept_many { SELECT told($$SELECT string_agg(verdict, ' ') FROM accept_messages('s', ARRAY['l', 'm'])$$); }
step s_abandon { SELECT told($$SELECT state || ' ' || replayed FROM abandon_request('s', 'test:v1', 'k')$$); }
step s_long { SET idempotency.wait_timeout = '60s'; }
step s_ever { SET idempotency.wait_timeout = -1; }

session fast
step f_begin { BEGIN; }
step f_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step f_other { SELECT told($$SELECT debit_once(1, 'k', 99)$$); }
step f_message { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step f_request { SELECT told($$SELECT state || ' ' || replayed || ' ' || response FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 2')$$); }
step f_accept { SELECT told($$SELECT accept_message('s', 'm')$$); }
step f_accept_many { SELECT told($$SELECT string_agg(verdict, ' ') FROM accept_messages('s', ARRAY['l', 'm'])$$); }
step f_commit { COMMIT; }
step f_rollback { ROLLBACK; }

session oracle
step total { SELECT balance, (SELECT count(*) FROM request_result) AS requests, (SELECT count(*) FROM processed_message) AS messages,
                    (SELECT count(*) FROM idempotency_record) AS records FROM account; }

# The slow session has inserted its row, but not its index entry. The fast one completes the call, and
# the slow one loses.
permutation s_ever k_results k_close s_debit f_debit k_open total
permutation s_ever k_messages k_close s_message f_message k_open total
permutation s_ever k_records k_close s_request f_request k_open total
permutation s_ever k_accepted k_close s_accept f_accept k_open total
permutation s_ever k_accepted k_close s_accept_many f_accept k_open total
permutation s_long k_accepted k_close s_accept_many f_accept_many k_open total
permutation s_ever k_records k_close s_abandon f_request k_open total
permutation s_long k_records k_close s_request f_request k_open total
permutation s_ever k_results k_close s_debit f_other k_open total
# The fast session has not committed yet, so the slow one waits for its commit or rollback.
permutation s_ever k_results k_close s_debit f_begin f_debit k_open f_commit total
permutation s_ever k_results k_close s_debit f_begin f_debit k_open f_rollback total
permutation s_ever k_records k_close s_request f_begin f_request k_open f_rollback total
permutation s_long k_records k_close s_request f_begin f_request k_open f_commit total
# The slow session is canceled at the gate. Its retry replays the fast session's result.
permutation s_ever k_results k_close s_debit f_debit k_cancel(s_debit) k_open s_debit total
permutation s_ever k_records k_close s_request k_cancel(s_request) k_await f_request k_open s_request total

# The slow session has inserted its primary key entry speculatively, so the fast session waits for it.
permutation s_ever k_close s_debit f_debit k_open total
permutation s_ever k_close s_message f_message k_open total
permutation s_ever k_close s_request f_request k_open total
permutation s_ever k_close s_accept f_accept k_open total
permutation s_ever k_close s_accept f_accept_many k_open total
permutation s_ever k_close s_accept_many f_accept_many k_open total
permutation s_long k_close s_request f_request k_open total
permutation s_ever k_close s_debit f_other k_open total
# If the slow session is then canceled, the fast one executes.
permutation s_ever k_close s_debit f_debit(s_debit) k_cancel(f_debit) k_open total
permutation s_ever k_close s_request f_request(s_request) k_cancel(f_request) k_open s_request total
