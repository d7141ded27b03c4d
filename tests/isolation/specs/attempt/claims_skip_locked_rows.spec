# A claim continues past any number of attempts that other workers have locked.

setup
{
    SELECT configure_operation('sync:v1', jsonb_build_object('repeatable', true));
    SELECT count(*) FROM generate_series(1, 50) AS n, begin_attempt('s', 'sync:v1', n::text, '[]', '1 microsecond');
}
teardown { DELETE FROM idempotency_record; DELETE FROM idempotency_attempt_history; DELETE FROM operation_contract; }

session first
step f_claim { BEGIN; SELECT count(*) FROM claim_stale_attempts(47, lease => '1 hour'); }
step f_commit { COMMIT; }

session second
step s_claim { SELECT request_key, attempt FROM claim_stale_attempts(2, lease => '1 hour'); }

permutation f_claim s_claim s_claim f_commit s_claim
