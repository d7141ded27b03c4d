# A second caller begins an attempt while its worker's transaction is beginning, finishing or checkpointing it. The
# caller waits for that transaction, up to its timeout, but never for the lease.

setup
{
    SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '[]', '1 hour', 'aaaaaaaa-0000-4000-8000-000000000000');
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE
        answer record;
        reason text;
    BEGIN
        EXECUTE format('SELECT state, replayed, response FROM (%s) AS o', statement) INTO answer;
        RETURN concat_ws(' ', answer.state, answer.replayed, answer.response);
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, reason);
    END $$;
}
teardown
{
    DROP FUNCTION told;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
}

session owner
step o_begin { BEGIN; }
step o_complete { SELECT state FROM complete_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '"paid"'); }
step o_release { SELECT state FROM release_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000'); }
step o_phase { SELECT state FROM checkpoint_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', 'half'); }
step o_new { SELECT state FROM begin_attempt('s', 'charge:v1', 'new', '[]'); }
step o_run { SELECT state FROM run_sql_once('s', 'charge:v1', 'new', '[]', 'SELECT 1'); }
step o_lock { SELECT state FROM idempotency_record FOR UPDATE; }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }
step o_later { SELECT FROM pg_sleep(1.1); }

session other
step x_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step x_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step x_look { SELECT count(*) FROM idempotency_record; }
step x_begin { SELECT told($$SELECT * FROM begin_attempt('s', 'charge:v1', 'k', '[]')$$); }
step x_now { SELECT told($$SELECT * FROM begin_attempt('s', 'charge:v1', 'k', '[]', wait_timeout => '0')$$); }
step x_soon { SELECT told($$SELECT * FROM begin_attempt('s', 'charge:v1', 'k', '[]', wait_timeout => '10 ms')$$); }
step x_often { SELECT count(told($$SELECT * FROM begin_attempt('s', 'charge:v1', 'k', '[]', wait_timeout => '1 ms')$$)) FROM generate_series(1, 20); }
step x_often_bare { SELECT b.state, count(*) FROM generate_series(1, 20) AS n, LATERAL (SELECT (begin_attempt('s', 'charge:v1', 'k', '[]', wait_timeout => n * interval '1 ms')).state) AS b GROUP BY 1; }
step x_renew { SELECT told($$SELECT * FROM renew_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000')$$); }
step x_mismatch { SELECT told($$SELECT * FROM begin_attempt('s', 'charge:v1', 'k', '[1]')$$); }
step x_new { SELECT told($$SELECT * FROM begin_attempt('s', 'charge:v1', 'new', '[]')$$); }
step x_new_now { SELECT told($$SELECT * FROM begin_attempt('s', 'charge:v1', 'new', '[]', wait_timeout => '0')$$); }
step x_abandon { SELECT told($$SELECT * FROM abandon_request('s', 'charge:v1', 'k')$$); }
step x_find { SELECT told($$SELECT * FROM find_attempt('s', 'charge:v1', 'k')$$); }
step x_commit { COMMIT; }

session third
step t_renew { SELECT state FROM renew_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000'); }
step t_renew_now { SET idempotency.wait_timeout = '10ms'; SELECT state FROM renew_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000'); }
step t_renew_briefly { SELECT state, lease_until > clock_timestamp() AS runs FROM renew_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1 second'); }
step t_look { RESET idempotency.wait_timeout; }

# With a live lease and no open transaction, calls report in_progress without waiting.
permutation x_begin x_abandon x_find
# The worker is completing or releasing the attempt. The caller sees the committed result, or in_progress if it does not
# wait or the worker rolls back.
permutation o_begin o_complete x_begin o_commit
permutation o_begin o_complete x_begin o_rollback
permutation o_begin o_complete x_mismatch o_commit
permutation o_begin o_release x_begin o_commit
permutation o_begin o_complete x_now x_soon(*) x_find o_commit x_now
permutation o_begin o_complete x_often(*) x_often_bare(*) x_find o_commit x_now
permutation o_begin o_complete x_find o_commit x_find
permutation o_begin o_complete x_abandon o_commit
permutation o_begin o_complete x_abandon o_rollback
permutation o_begin o_complete x_rr x_begin o_commit x_commit x_begin
permutation x_ser x_look o_complete x_begin x_commit x_begin
# A checkpoint is uncommitted. A renewal from another connection also waits, up to its timeout.
permutation o_begin o_phase x_begin o_commit
permutation o_begin o_phase t_renew o_commit
permutation o_begin o_phase t_renew_now(*) t_look o_commit
# The row is only locked. A second waiter queues for the tuple lock, and its timeout still applies.
permutation o_begin o_lock x_renew t_renew_now(*) t_look o_commit
# A renewed lease starts after the wait, however long that took.
permutation o_begin o_phase t_renew_briefly o_later o_rollback
# Another transaction is beginning the key's first attempt, or running it with run_sql_once().
permutation o_begin o_new x_new o_commit
permutation o_begin o_new x_new o_rollback
permutation o_begin o_new x_new_now o_commit x_new_now
permutation o_begin o_new x_rr x_new o_commit x_commit x_new
permutation o_begin o_run x_new o_commit
