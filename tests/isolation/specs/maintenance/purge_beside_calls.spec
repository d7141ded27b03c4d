# A purge runs concurrently with retries, late completions and contract changes. Nothing waits unnecessarily, a key
# becomes free only when its deletion commits, and a record that has changed is checked again.

setup
{
    INSERT INTO account VALUES (1, 1000);
    SELECT configure_operation('debit:v1', jsonb_build_object('retention', '30 days')), configure_operation('test:v1', jsonb_build_object('retention', '30 days'));
    INSERT INTO request_result VALUES (1, 'debit:v1', 'old', jsonb_build_object('amount', 100), jsonb_build_object('balance', 900), now() - interval '31 days');
    INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, created_at, completed_at)
        VALUES ('s', 'test:v1', 'old', 'completed', '1', '1', now() - interval '31 days', now() - interval '31 days');
    CREATE VIEW total AS
        SELECT (SELECT balance FROM account), (SELECT count(*) FROM request_result) AS debits, (SELECT count(*) FROM idempotency_record) AS records;
}
setup
{
    SELECT state FROM begin_attempt('s', 'test:v1', 'attempt', '1', token => 'aaaaaaaa-0000-4000-8000-000000000000');
}
setup
{
    UPDATE idempotency_record SET created_at = now() - interval '1 year', lease_until = now() - interval '1 year' WHERE request_key = 'attempt';
}
teardown
{
    DROP VIEW total;
    DELETE FROM request_result;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
    DELETE FROM account;
    DELETE FROM operation_contract;
}

session purger
step p_begin { BEGIN; }
step p_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step p_look { SELECT count(*) FROM idempotency_record; }
step p_purge { SELECT purge_idempotency_batch(10); }
step p_call { CALL purge_idempotency(); }
step p_commit { COMMIT; }
step p_rollback { ROLLBACK; }

session caller
step c_begin { BEGIN; }
step c_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step c_retry { SELECT replayed, response FROM debit_request(1, 'old', 100); }
step c_run { SELECT replayed, response FROM run_sql_once('s', 'test:v1', 'old', '1', 'SELECT 2'); }
step c_commit { COMMIT; }

session other
step o_begin { BEGIN; }
step o_complete { UPDATE idempotency_record SET completed_at = now() WHERE request_key = 'old'; }
step o_finish { SELECT state FROM complete_attempt('s', 'test:v1', 'attempt', 'aaaaaaaa-0000-4000-8000-000000000000', '1'); }
step o_reconcile { SELECT state FROM reconcile_attempt('s', 'test:v1', 'attempt', 'completed', 'seen at the bank', '1'); }
step o_longer { SELECT configure_operation('test:v1', jsonb_build_object('retention', '60 days')); }
step o_update { UPDATE operation_contract SET retention = '60 days' WHERE operation = 'test:v1'; }
step o_drop { SELECT drop_operation('debit:v1'); }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

# A retry replays the record until the purge commits. After that, it executes again.
permutation p_begin p_purge c_retry c_run p_commit c_retry c_run total
permutation p_begin p_purge c_retry c_run p_rollback c_retry c_run total
permutation c_begin c_retry p_call c_retry c_commit total
permutation c_rr c_retry p_call c_retry c_commit c_retry total
# A purge skips a record that another transaction is updating, and later uses its new completion time.
permutation o_begin o_complete p_call o_commit p_call total
permutation o_begin o_complete p_call o_rollback p_call total
permutation p_begin p_purge o_complete p_commit total
permutation p_rr p_look o_complete p_purge p_rollback total
# A year-old unfinished attempt is not purged. Its retention starts when it is completed or reconciled.
permutation p_call o_begin o_reconcile p_call o_commit p_call total
permutation p_begin p_purge o_reconcile p_commit p_call total
permutation p_call o_begin o_finish p_call o_commit p_call total
permutation p_begin p_purge o_finish p_commit total
# A purge skips an operation whose contract is being changed, and a contract change waits for a running batch.
permutation o_begin o_longer o_drop p_call o_commit p_call total
permutation o_begin o_longer o_drop p_call o_rollback p_call total
permutation p_begin p_purge o_longer p_rollback p_call total
permutation p_rr p_look o_longer p_purge p_rollback total
# The same holds for a plain UPDATE, which takes a weaker row lock than configure_operation().
permutation o_begin o_update p_call o_commit total
permutation p_begin p_purge o_update p_rollback total
