# A retry verdict on a released attempt changes only its history. A call that has already read the record must notice
# it. The row lock stops the call between its decision and its update.

setup
{
    SELECT configure_operation('sync:v1', jsonb_build_object('repeatable', true));
    SELECT state FROM begin_attempt('s', 'sync:v1', 'k', '[]', token => 'aaaaaaaa-0000-4000-8000-000000000000');
}
setup
{
    SELECT state FROM retry_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000');
    SELECT configure_operation('sync:v1', jsonb_build_object('repeatable', false));
}
teardown { DELETE FROM idempotency_record; DELETE FROM idempotency_attempt_history; DELETE FROM operation_contract; }

session operator
step o_lock { BEGIN; SELECT state FROM idempotency_record FOR UPDATE; }
step o_retry { SELECT state FROM reconcile_attempt('s', 'sync:v1', 'k', 'retry', 'not charged'); COMMIT; }

session other
step x_begin { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]'); }
step x_refuse { SELECT state FROM reconcile_attempt('s', 'sync:v1', 'k', 'refused', 'declined'); }

permutation o_lock x_begin o_retry
permutation o_lock x_refuse o_retry
