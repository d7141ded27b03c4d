# Two calls use the same token, as when a client retries while its first call is still running. The second finds no live
# attempt, and pauses before it reads the history, to which the first then adds the token. The second looks again, and
# returns the same attempt, or a mismatch if its request differs.

setup
{
    SELECT configure_operation('sync:v1', jsonb_build_object('repeatable', true));
}
teardown
{
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
    DELETE FROM operation_contract;
}

session first
step f_expired { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', '1 microsecond', 'aaaaaaaa-0000-4000-8000-000000000000'); }
step f_next { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', '1 microsecond', 'bbbbbbbb-0000-4000-8000-000000000000'); }
step f_hold { BEGIN; LOCK TABLE idempotency_attempt_history; }
step f_begin { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', '1 hour', 'bbbbbbbb-0000-4000-8000-000000000000'); }
step f_commit { COMMIT; }

session second
step s_begin { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', '1 hour', 'bbbbbbbb-0000-4000-8000-000000000000'); }
step s_other { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[2]', '1 hour', 'bbbbbbbb-0000-4000-8000-000000000000'); }
step s_stale { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', '1 hour', 'aaaaaaaa-0000-4000-8000-000000000000'); }

permutation f_hold s_begin f_begin f_commit
permutation f_hold s_other f_begin f_commit
permutation f_expired f_hold s_begin f_begin f_commit
permutation f_expired f_next s_stale
