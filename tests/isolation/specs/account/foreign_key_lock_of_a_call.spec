# Above READ COMMITTED, and at any level if account has a trigger, a debit or credit locks its account FOR KEY SHARE,
# as the foreign key's check does. The lock decides how the call queues for the row, and which error it gets.

setup
{
    INSERT INTO account VALUES (1, 100), (2, 100);
    CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
}
teardown
{
    DROP FUNCTION nothing CASCADE;
    -- A key whose deleted record is still in the index would be inserted with SQL.
    TRUNCATE account, request_result, processed_message;
}

session caller
step c_read_committed { BEGIN; }
step c_repeatable_read { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT; }
step c_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT; }
step c_debit_other { SELECT debit_once(2, 'k', 1); }
step c_debit { SELECT debit_once(1, 'k', 5); }
step c_debit_150 { SELECT debit_once(1, 'k', 150); }
step c_credit { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5); }
step c_commit { COMMIT; }

session referrer
step r_key_share { BEGIN; SELECT FROM account WHERE account_id = 1 FOR KEY SHARE; }
step r_lock_other { SELECT FROM account WHERE account_id = 2 FOR NO KEY UPDATE; }
step r_commit { COMMIT; }

session holder
step h_trigger { CREATE TRIGGER nothing AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION nothing(); }
step h_no_key_update { BEGIN; SELECT FROM account WHERE account_id = 1 FOR NO KEY UPDATE; }
step h_top_up
{
    BEGIN;
    SELECT FROM account WHERE account_id = 1 FOR UPDATE;
    UPDATE account SET balance = balance + 500 WHERE account_id = 1;
}
step h_plain_top_up { UPDATE account SET balance = balance + 500 WHERE account_id = 1; }
step h_lock_table { BEGIN; LOCK TABLE account; }
step h_debit { SELECT debit_once(1, 'k', 5); }
step h_commit { COMMIT; }
step h_rollback { ROLLBACK; }

session waiter
step w_for_update { SELECT FROM account WHERE account_id = 1 FOR UPDATE; }
step w_total { SELECT account_id, balance FROM account ORDER BY 1; }

# The waiter queues for the row first. A call that queued behind it would deadlock with the referrer.
permutation r_key_share h_no_key_update w_for_update c_repeatable_read c_debit_other c_debit h_commit r_lock_other c_commit r_commit w_total
permutation r_key_share h_no_key_update w_for_update c_serializable c_debit_other c_debit h_commit r_lock_other c_commit r_commit w_total
permutation r_key_share h_no_key_update w_for_update c_serializable c_debit_other c_credit h_commit r_lock_other c_commit r_commit w_total
permutation h_trigger r_key_share h_no_key_update w_for_update c_read_committed c_debit_other c_debit h_commit r_lock_other c_commit r_commit w_total

# After a top-up under FOR UPDATE, a debit is not refused on the old balance. It can be retried, or succeeds.
permutation c_repeatable_read h_top_up h_commit c_debit_150 c_commit
permutation h_top_up c_serializable c_debit_150 h_commit c_commit
permutation h_trigger h_top_up c_read_committed c_debit_150 h_commit c_commit
# It is refused if the top-up rolls back, or if a plain UPDATE made the top-up after the snapshot.
permutation h_top_up c_serializable c_debit_150 h_rollback c_commit
permutation c_repeatable_read h_plain_top_up c_debit_150 c_commit
# A sufficient debit fails after any update that its snapshot cannot see.
permutation c_repeatable_read h_plain_top_up c_debit c_commit w_total

# A call waits for a lock on the table before it inserts its key, so the lock's holder can use that key.
permutation h_trigger h_lock_table c_read_committed c_debit h_debit h_commit c_commit w_total
permutation h_lock_table c_serializable c_debit h_debit h_commit c_commit w_total
