# The setting idempotency.wait_timeout and the argument wait_timeout select no wait, a limited wait or an unlimited one.
# A timeout raises 55P03 with the reason idempotency_in_progress, and does not affect the winner.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE VIEW total AS
        SELECT account_id, balance,
               (SELECT count(*) FROM request_result) AS requests,
               (SELECT count(*) FROM processed_message) AS messages,
               (SELECT count(*) FROM idempotency_record) AS records
          FROM account ORDER BY account_id;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text; detail text; hint text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
        RETURN concat_ws(' | ', SQLSTATE, nullif(reason, ''), SQLERRM, nullif(detail, ''), nullif(hint, ''));
    END $$;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session winner
step w_begin { BEGIN; }
step w_debit { SELECT debit_once(1, 'k', 100); }
step w_consume { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance; }
step w_run { SELECT state, response FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1'); }
step w_reserve { SELECT state FROM reserve_request('s', 'test:v1', 'k', '[]'); }
step w_complete { SELECT state FROM complete_request('s', 'test:v1', 'k', '1'); }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session loser
step l_no { SET idempotency.wait_timeout = 0; }
step l_time { SET idempotency.wait_timeout = '100ms'; }
step l_long { SET idempotency.wait_timeout = '60s'; }
step l_ever { SET idempotency.wait_timeout = -1; }
step l_begin { BEGIN; }
step l_read_only { BEGIN READ ONLY; }
step l_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step l_debit_rows { SELECT told($$SELECT replayed FROM debit_request(1, 'k', 100)$$); }
step l_consume { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step l_run { SELECT told($$SELECT state || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step l_run_no { SELECT told($$SELECT state || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1', wait_timeout => '0')$$); }
step l_run_time { SELECT told($$SELECT state || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1', wait_timeout => '100 ms')$$); }
step l_run_long { SELECT told($$SELECT state || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1', wait_timeout => '1 minute')$$); }
step l_reserve { SELECT told($$SELECT state FROM reserve_request('s', 'test:v1', 'k', '[]')$$); }
step l_reserve_no { SELECT told($$SELECT state FROM reserve_request('s', 'test:v1', 'k', '[]', wait_timeout => '0')$$); }
step l_reserve_long { SELECT told($$SELECT state FROM reserve_request('s', 'test:v1', 'k', '[]', wait_timeout => '1 minute')$$); }
step l_abandon_no { SELECT told($$SELECT state FROM abandon_request('s', 'test:v1', 'k', wait_timeout => '0')$$); }
step l_abandon_debit { SELECT told($$SELECT state FROM abandon_request('1', 'debit:v1', 'k', wait_timeout => '0')$$); }
step l_find { SELECT count(*) FROM find_request('s', 'test:v1', 'k'); }
step l_other { SELECT told($$SELECT state || replayed FROM run_sql_once('s', 'test:v1', 'other', '[]', 'SELECT 1')$$); }
step l_commit { COMMIT; }
step l_rollback { ROLLBACK; }
# The waiting session runs this step after its call, so that the next step starts only when the wait has ended.
step l_done { SELECT 'done' AS l; }

session oracle
step total { TABLE total; }
# Shows that the loser waits on the winner's transaction lock, where pg_blocking_pids() can see it.
step waits { SELECT wait_event_type, wait_event, cardinality(pg_blocking_pids(pid)) AS blocked_by
               FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'; }

# With a timeout of 0, as a setting or an argument, the loser fails immediately. Its retry succeeds
# after the winner ends.
permutation w_begin w_debit l_no l_debit l_debit_rows l_abandon_debit w_commit l_debit total
permutation w_begin w_consume l_no l_consume w_rollback l_consume total
permutation w_begin w_run l_no l_run l_reserve l_find l_other w_commit l_run total
permutation w_begin w_run l_run_no l_reserve_no l_abandon_no w_rollback l_run_no total
permutation w_begin w_reserve l_run_no l_reserve_no l_abandon_no w_complete l_run_no w_commit l_run_no l_reserve_no l_abandon_no total
# If the loser catches the error in a subtransaction, its transaction can still commit.
permutation w_begin w_debit l_no l_begin l_other l_debit l_commit w_commit total

# In a read-only transaction, the loser fails without waiting.
permutation w_begin w_debit l_long l_read_only l_debit l_rollback w_commit total
permutation w_begin w_consume l_ever l_read_only l_consume l_rollback w_commit total

# The winner holds the key for longer than the timeout, so the loser fails with 55P03. A later retry succeeds.
permutation w_begin w_debit l_time l_debit(*) l_done w_commit l_debit total
permutation w_begin w_consume l_time l_consume(*) l_done w_commit l_consume total
permutation w_begin w_run l_run_time(*) l_time l_run(*) l_done l_reserve(*) l_done w_rollback l_run total

# The winner ends within the timeout. The loser replays if the winner commits, and executes if it rolls back.
permutation w_begin w_debit l_long l_debit w_commit total
permutation w_begin w_debit l_long l_debit w_rollback total
permutation w_begin w_consume l_long l_consume w_rollback total
permutation w_begin w_run l_run_long w_commit total
permutation w_begin w_run l_run_long w_rollback total
permutation w_begin w_reserve l_begin l_reserve_long w_rollback l_rollback total

# With -1, the default, the loser waits indefinitely. An argument overrides the setting in both directions.
permutation w_begin w_debit l_ever l_debit waits w_commit total
permutation w_begin w_run l_no l_run_long waits w_commit total
permutation w_begin w_run l_ever l_run_no w_commit total
