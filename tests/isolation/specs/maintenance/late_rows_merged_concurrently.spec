# While one purge merges rows of idempotency_late_transaction, other purges neither wait nor delete a retained record,
# and late transactions commit without waiting.

setup
{
    SELECT configure_operation('accept:v1', jsonb_build_object('retention', '30 days')), configure_operation('test:v1', jsonb_build_object('retention', '30 days'));
    SELECT purge_idempotency_batch(1);
    DELETE FROM idempotency_late_transaction;
    -- Two transactions started 40 days ago and committed 10 days ago, and each has written a record in two tables.
    INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
        SELECT n::text::xid, now() - interval '40 days', now() - interval '10 days' FROM generate_series(10, 11) AS n;
    INSERT INTO accepted_message SELECT 's', n, NULL, NULL, now() - interval '39 days' FROM generate_series(1, 2) AS n;
    INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at)
        SELECT 's', 'test:v1', n, 'completed', now() - interval '39 days' FROM generate_series(1, 2) AS n;
}
teardown
{
    DELETE FROM accepted_message;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_late_transaction;
    DELETE FROM operation_contract;
}

session merger
step m_begin { BEGIN; }
step m_merge { SELECT idempotency_compact_late_transactions(); }
step m_lock { SELECT FROM idempotency_late_transaction WHERE transaction_id = '10' FOR UPDATE; }
step m_commit { COMMIT; }
step m_rollback { ROLLBACK; }

session purger
step p_begin { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM accepted_message; }
step p_purge { SELECT purge_idempotency_batch(10); }
# The error's text differs between server versions.
step p_fail
{
    DO $$ BEGIN PERFORM purge_idempotency_batch(10); EXCEPTION WHEN serialization_failure THEN RAISE '40001'; END $$;
}
step p_end { ROLLBACK; }

session writer
step w_begin { BEGIN; SELECT accept_message('s', 'late'); }
step w_prepare { PREPARE TRANSACTION 'late'; }
step w_commit { COMMIT PREPARED 'late'; }

session oracle
step look
{
    SELECT transaction_id::text::int8 < 100 AS is_old, count(*) AS rows, count(seen_at) AS seen,
           (SELECT count(*) FROM accepted_message) + (SELECT count(*) FROM idempotency_record) AS records
      FROM idempotency_late_transaction GROUP BY 1 ORDER BY 1;
}

permutation m_begin m_merge p_purge look m_commit p_purge look
permutation m_begin m_merge p_purge m_rollback look p_purge look
permutation m_begin m_lock p_purge look m_commit p_purge look
permutation w_begin m_begin m_merge w_prepare p_purge w_commit m_commit look p_purge look
permutation p_begin m_merge p_fail p_end look
