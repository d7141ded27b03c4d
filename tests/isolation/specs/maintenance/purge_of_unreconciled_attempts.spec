# The purge of attempts that nobody reconciles runs concurrently with their workers, with retries and with contract
# changes. It waits for nothing, and removes no attempt that has changed. The attempt begins before the contract is set,
# so that it has a history.

setup
{
    SELECT state FROM begin_attempt('s', 'test:v1', 'k', '1', token => 'aaaaaaaa-0000-4000-8000-000000000000');
    SELECT configure_operation('test:v1', jsonb_build_object('retention', '30 days', 'reconcile', false, 'repeatable', true));
    CREATE VIEW total AS
        SELECT (SELECT concat(state, ' ', attempt) FROM idempotency_record) AS record, (SELECT count(*) FROM idempotency_attempt_history) AS history;
}
setup
{
    UPDATE idempotency_record SET created_at = now() - interval '1 year', lease_until = now() - interval '1 year';
}
teardown
{
    DROP VIEW total;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
    DELETE FROM operation_contract;
}

session purger
step p_begin { BEGIN; }
step p_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM idempotency_record; }
step p_purge { SELECT purge_idempotency_batch(10); }
step p_commit { COMMIT; }
step p_rollback { ROLLBACK; }

session other
step o_begin { BEGIN; }
step o_renew { SELECT state FROM renew_attempt('s', 'test:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000'); }
step o_release { SELECT state FROM release_attempt('s', 'test:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000'); }
step o_finish { SELECT state FROM complete_attempt('s', 'test:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1'); }
step o_retry { SELECT state, attempt FROM begin_attempt('s', 'test:v1', 'k', '1'); }
step o_reconciled { SELECT configure_operation('test:v1', jsonb_build_object('reconcile', true)); }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

# The purge skips an attempt that another transaction is changing, and later uses its new state.
permutation o_begin o_renew p_purge o_commit p_purge total
permutation o_begin o_release p_purge o_commit p_purge total
permutation o_begin o_finish p_purge o_commit p_purge total
permutation o_begin o_retry p_purge o_commit p_purge total
permutation o_begin o_retry p_purge o_rollback p_purge total
permutation p_rr o_renew p_purge p_rollback total
# A call that arrives second waits for the purge. Then the owner's token is stale, and a retry begins a new attempt.
permutation p_begin p_purge o_finish p_commit total
permutation p_begin p_purge o_finish p_rollback total
permutation p_begin p_purge o_retry p_commit total
# The purge skips an operation whose contract is being changed, and a change waits for a running batch.
permutation o_begin o_reconciled p_purge o_commit p_purge total
permutation p_begin p_purge o_reconciled p_rollback p_purge total
permutation p_rr o_reconciled p_purge p_rollback total
