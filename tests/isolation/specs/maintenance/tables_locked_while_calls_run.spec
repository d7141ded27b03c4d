# A table is locked against writes, as by CREATE INDEX. A replay does not wait. A first call waits, and then uses the
# table as it is after the lock is released.

setup
{
    INSERT INTO account VALUES (1, 1000);
    SELECT debit_once(1, 'old', 10);
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5);
    SELECT state FROM run_sql_once('s', 'o:v1', 'old', '1', 'SELECT 1');
    CREATE VIEW total AS
        SELECT (SELECT balance FROM account) AS balance, (SELECT count(*) FROM request_result) AS requests,
               (SELECT count(*) FROM processed_message) AS messages, (SELECT count(*) FROM idempotency_record) AS records;
}
teardown
{
    DROP VIEW total;
    DROP INDEX IF EXISTS another;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session owner
step o_begin { BEGIN; }
step o_account { LOCK TABLE account IN SHARE MODE; }
step o_records { LOCK TABLE request_result, processed_message, idempotency_record IN SHARE MODE; }
step o_index { CREATE INDEX another ON account (balance); }
step o_index_records { CREATE INDEX another ON request_result (created_at); }
step o_reindex { REINDEX INDEX account_pkey; }
step o_reindex_records { REINDEX TABLE request_result; }
step o_debit { SELECT replayed, response FROM debit_request(1, 'never', 20); }
step o_message { SELECT consume_once('s', '00000000-0000-0000-0000-000000000003', 1, 7); }
step o_command { SELECT replayed, response FROM run_sql_once('s', 'o:v1', 'never', '1', 'SELECT 2'); }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }

session replay
setup { SET lock_timeout = '10 s'; }
step r_all {
    SELECT (SELECT replayed FROM debit_request(1, 'old', 10)) AS debit,
           consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5) IS NULL AS message,
           (SELECT replayed FROM run_sql_once('s', 'o:v1', 'old', '1', 'SELECT 1')) AS command;
}

session debit
step d_new { SELECT replayed, response FROM debit_request(1, 'new', 20); }
step d_never { SELECT replayed, response FROM debit_request(1, 'never', 20); }

session message
step m_new { SELECT consume_once('s', '00000000-0000-0000-0000-000000000002', 1, 7); }
step m_never { SELECT consume_once('s', '00000000-0000-0000-0000-000000000003', 1, 7); }

session command
step c_new { SELECT replayed, response FROM run_sql_once('s', 'o:v1', 'new', '1', 'SELECT 2'); }
step c_never { SELECT replayed, response FROM run_sql_once('s', 'o:v1', 'never', '1', 'SELECT 2'); }

session oracle
step total { TABLE total; }

permutation o_begin o_account r_all d_new o_commit total
permutation o_begin o_account r_all m_new o_commit total
permutation o_begin o_account r_all c_new o_commit total
permutation o_begin o_records r_all d_new o_commit total
permutation o_begin o_records r_all m_new o_commit total
permutation o_begin o_records r_all c_new o_commit total
permutation o_begin o_index r_all d_new o_commit total
permutation o_begin o_index r_all d_new o_rollback total
permutation o_begin o_index_records r_all d_new o_commit total
# A first call also waits for REINDEX, because the index cannot be read in the meantime.
permutation o_begin o_reindex d_new o_commit total
permutation o_begin o_reindex m_new o_rollback total
permutation o_begin o_reindex_records d_new o_commit total
# The waiting call found no row for its key, not even a dead one. The lock's holder then uses that key, so the waiting
# call's insert loses, and it replays.
permutation o_begin o_records d_never o_debit o_commit total
permutation o_begin o_records m_never o_message o_commit total
permutation o_begin o_records c_never o_command o_commit total
