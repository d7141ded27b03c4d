# At SERIALIZABLE, direct access adds no dependency between transactions that SQL would not add.

setup
{
    INSERT INTO account SELECT n, 100 FROM generate_series(1, 3000) AS n;
    CREATE TABLE setting AS SELECT 1 AS value;
}
teardown
{
    DROP TABLE setting;
    TRUNCATE account CASCADE;
}

session caller
setup { SET enable_seqscan = off; }
step c_begin { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT; }
step c_read { TABLE setting; }
step c_other_key { SELECT debit_once(2, 'other', 5); }
step c_debit { SELECT debit_once(1, 'k', 5); }
step c_credit { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5); }
step c_rollback { ROLLBACK; }

session writer
setup { SET default_transaction_isolation = serializable; SET enable_seqscan = off; }
step w_account { UPDATE account SET balance = 101 WHERE account_id = 1; }
step w_setting { UPDATE setting SET value = 2; }
step w_lock_table { BEGIN; LOCK TABLE account; }
step w_commit { COMMIT; }

session bystander
setup { SET enable_seqscan = off; }
step b_read { BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE setting; }
step b_account { UPDATE account SET balance = 102 WHERE account_id = 1; }
step b_take_key
{
    SET LOCAL session_replication_role = replica;
    SELECT count(*) FROM request_result;
    INSERT INTO request_result VALUES (1, 'debit:v1', 'k', jsonb_build_object('amount', 5), '95');
}
step b_commit { COMMIT; }

# The account's page is full, so the first update adds an index entry. A call that read on to that entry would depend on
# the bystander, which SERIALIZABLE would then cancel.
permutation c_begin w_account b_read w_setting b_account c_debit c_rollback b_commit
permutation c_begin w_account b_read w_setting b_account c_credit c_rollback b_commit
# The key is taken while the debit waits for the table. The debit then waits for the key. An insert that lost would add
# a second dependency, and cancel the debit at once.
permutation c_other_key c_begin c_read w_setting w_lock_table c_debit b_read b_take_key w_commit b_commit c_rollback
