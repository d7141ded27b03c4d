# Several callers try to take over an expired attempt. Exactly one acquires it, at every isolation level. Also covers
# the previous worker's return, and claim_stale_attempts().

setup
{
    SELECT configure_operation('sync:v1', jsonb_build_object('repeatable', true));
    SELECT state FROM begin_attempt('s', 'sync:v1', 'k', '[]', '1 microsecond', 'aaaaaaaa-0000-4000-8000-000000000000');
    CREATE VIEW total AS
        SELECT r.state, r.attempt, CASE WHEN r.token::text ~ '^(aaaa|bbbb|cccc)' THEN left(r.token::text, 1) ELSE 'new' END AS token, r.lease_until > clock_timestamp() AS live,
               (SELECT string_agg(h.event, ', ' ORDER BY h.happened_at) FROM idempotency_attempt_history AS h) AS history
          FROM idempotency_record AS r;
}
teardown
{
    DROP VIEW total;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
    DELETE FROM operation_contract;
}

session first
step f_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step f_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step f_begin { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', token => 'bbbbbbbb-0000-4000-8000-000000000000'); }
step f_claim { SELECT state, attempt, request_key FROM claim_stale_attempts(10); }
step f_commit { COMMIT; }
step f_rollback { ROLLBACK; }

session second
step s_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step s_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step s_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step s_look { SELECT count(*) FROM idempotency_record; }
step s_begin { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', token => 'cccccccc-0000-4000-8000-000000000000'); }
step s_now { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', token => 'cccccccc-0000-4000-8000-000000000000', wait_timeout => '0'); }
step s_claim { SELECT state, attempt, request_key FROM claim_stale_attempts(10); }
step s_commit { COMMIT; }

session owner
step o_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step o_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step o_look { SELECT count(*) FROM idempotency_record; }
step o_renew { SELECT state, attempt FROM renew_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1 hour'); }
step o_complete { SELECT state, attempt FROM complete_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1'); }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

# Two sessions call begin_attempt(). The second acquires the attempt only if the first rolls back.
permutation f_rc f_begin s_rc s_begin f_commit s_commit total
permutation f_rc f_begin s_rr s_begin f_commit s_commit s_begin total
permutation f_ser f_begin s_ser s_begin f_commit s_commit s_begin total
permutation f_rc f_begin s_rc s_begin f_rollback s_commit total
permutation f_ser f_begin s_ser s_begin f_rollback s_commit total
permutation f_rc f_begin s_now f_commit total
# The second session's transaction reads the table before the first takes over the attempt.
permutation s_rr s_look f_begin s_begin s_commit s_begin total
permutation s_ser s_look f_begin s_begin s_commit s_begin total
permutation s_rc s_look f_begin s_begin s_commit total
# The previous worker renews or completes the attempt during a takeover. The first to commit wins.
permutation o_rc o_renew s_begin o_commit total
permutation o_rc o_renew s_begin o_rollback total
permutation o_rc o_complete s_begin o_commit total
permutation f_rc f_begin o_renew f_commit total
permutation f_rc f_begin o_complete f_commit total
permutation f_rc f_begin o_complete f_rollback total
permutation f_rc f_begin o_rr o_complete f_commit o_rollback o_complete total
permutation o_rr o_look f_begin o_complete o_rollback o_complete total
# claim_stale_attempts() does not wait for another claim, a takeover or a renewal.
permutation f_rc f_claim s_claim f_commit s_claim total
permutation f_rc f_claim s_claim f_rollback s_claim total
permutation f_rc f_begin s_claim f_commit total
permutation o_rc o_renew s_claim o_commit s_claim total
permutation f_rc f_claim s_begin f_commit total
permutation s_rr s_look f_begin s_claim s_commit total
# The previous worker waits for a claim as it does for a takeover, and a claim skips an attempt that is being completed.
permutation f_rc f_claim o_renew f_commit total
permutation f_rc f_claim o_complete f_commit total
permutation f_rc f_claim o_complete f_rollback total
permutation o_rc o_complete s_claim o_commit s_claim total
permutation f_rc f_claim s_begin f_rollback total
