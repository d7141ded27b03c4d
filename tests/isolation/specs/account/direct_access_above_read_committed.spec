# Above READ COMMITTED, direct access takes no lock that SQL would not take, and finds the same rows.

setup
{
    INSERT INTO account VALUES (1, 100), (2, 100);
    SELECT debit_once(1, 'old', 5);
    CREATE TABLE child (LIKE account INCLUDING ALL);
    INSERT INTO child VALUES (9, 100);
    CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'trigger on %', TG_TABLE_NAME; END $$;
    CREATE FUNCTION sqlstate_of(statement text) RETURNS text LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE statement;
        RETURN NULL;
    EXCEPTION WHEN OTHERS THEN
        RETURN SQLSTATE;
    END $$;
    -- Enables or disables only the trigger that checks the foreign key of a new debit.
    CREATE PROCEDURE alter_check(action text) LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE (SELECT format('ALTER TABLE request_result %s TRIGGER %I', action, tgname) FROM pg_trigger
                  WHERE tgrelid = 'request_result'::regclass AND tgfoid = '"RI_FKey_check_ins"'::regproc);
    END $$;
}
teardown
{
    ALTER TABLE request_result ENABLE TRIGGER ALL;
    DROP TABLE child;
    DROP ROUTINE reject, sqlstate_of, alter_check CASCADE;
    DROP PUBLICATION IF EXISTS accounts;
    ALTER TABLE account REPLICA IDENTITY DEFAULT;
    -- A key whose deleted record is still in the index would be inserted with SQL.
    TRUNCATE account, request_result, processed_message, accepted_message;
}

session caller
setup { SET deadlock_timeout = '10 ms'; SET idempotency.wait_timeout = '1h'; }
step c_begin { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT; }
step c_direct { SET LOCAL idempotency.table_access = auto; }
step c_replica { SET LOCAL session_replication_role = replica; }
step c_replay { SELECT debit_once(1, 'old', 5); }
step c_renamed { SELECT debit_once(1, 'renamed', 5); }
step c_other_key { SELECT debit_once(1, 'other', 5); }
step c_debit { SELECT debit_once(2, 'new', 5); }
step c_sqlstate { SELECT sqlstate_of($$SELECT debit_once(2, 'new', 5)$$); }
step c_insufficient { SELECT debit_once(2, 'new', 150); }
step c_credit { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5); }
step c_credit_child { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 9, 5); }
step c_accept { SELECT accept_message('s', 'm'); }
step c_insert { INSERT INTO account VALUES (2, 200); }
step c_insert_4 { INSERT INTO account VALUES (4, 200); }
step c_debit_4 { SELECT debit_once(4, 'new', 5); }
step c_commit { COMMIT; }

session other
setup { SET client_min_messages = error; }
step o_begin { BEGIN; }
step o_invalidate { ALTER TABLE account ALTER balance SET STATISTICS -1; }
step o_lock_table { LOCK TABLE account; }
step o_disable { ALTER TABLE request_result DISABLE TRIGGER ALL; }
step o_disable_check { CALL alter_check('DISABLE'); }
step o_check_always { CALL alter_check('ENABLE ALWAYS'); }
step o_check_on_replica { CALL alter_check('ENABLE REPLICA'); }
step o_message_trigger { CREATE TRIGGER reject AFTER INSERT ON accepted_message FOR EACH ROW EXECUTE FUNCTION reject(); }
step o_account_trigger { CREATE TRIGGER reject AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION reject(); }
step o_share_lock { LOCK TABLE account IN SHARE MODE; }
step o_exclusive_lock { LOCK TABLE account IN EXCLUSIVE MODE; }
step o_lock_records { LOCK TABLE request_result IN SHARE MODE; }
step o_probe { SET LOCAL idempotency.wait_timeout = 0; SELECT debit_once(2, 'new', 5); }
step o_for_update { SELECT FROM account FOR UPDATE; }
step o_debit { SELECT debit_once(2, 'new', 5); }
step o_credit { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5); }
step o_reindex_records { REINDEX TABLE request_result; }
step o_reindex_account { REINDEX TABLE account; }
step o_lock_index { ALTER INDEX request_result_pkey SET TABLESPACE pg_default; }
step o_delete { DELETE FROM account WHERE account_id = 2; }
step o_update { UPDATE account SET balance = 101 WHERE account_id = 2; }
step o_leave_gap { INSERT INTO account VALUES (3, 100), (4, 100); DELETE FROM account WHERE account_id = 3; }
step o_vacuum { VACUUM (INDEX_CLEANUP ON) account; }
step o_delete_4 { DELETE FROM account WHERE account_id = 4; }
step o_rebuild_key
{
    ALTER TABLE request_result DROP CONSTRAINT request_result_pkey;
    UPDATE request_result SET request_key = 'renamed';
    ALTER TABLE request_result ADD PRIMARY KEY (account_id, operation, request_key);
}
step o_rebuild_account_key
{
    ALTER TABLE account DROP CONSTRAINT account_pkey CASCADE;
    UPDATE account SET balance = 96 WHERE account_id = 1;
    ALTER TABLE account ADD PRIMARY KEY (account_id);
    ALTER TABLE request_result ADD FOREIGN KEY (account_id) REFERENCES account;
    ALTER TABLE processed_message ADD FOREIGN KEY (account_id) REFERENCES account;
}
step o_inherit { LOCK TABLE account IN EXCLUSIVE MODE; ALTER TABLE child INHERIT account; }
step o_publish { ALTER TABLE account REPLICA IDENTITY NOTHING; CREATE PUBLICATION accounts FOR TABLE account; }
step o_commit { COMMIT; }

# A replay does not wait for account, even if the session has yet to read the table's definition.
permutation o_invalidate o_begin o_lock_table c_begin c_replay c_commit o_commit
# If the foreign key's trigger does not fire, an insufficient debit does not wait for the row.
permutation o_begin o_for_update c_begin c_replica c_insufficient c_commit o_commit
permutation o_disable o_begin o_for_update c_begin c_insufficient c_commit o_commit
permutation o_disable_check o_begin o_for_update c_begin c_insufficient c_commit o_commit
permutation o_check_on_replica o_begin o_for_update c_begin c_insufficient c_commit o_commit
# If it fires in the role of a replica, the debit waits.
permutation o_check_always o_begin o_for_update c_begin c_replica c_insufficient o_commit c_commit
permutation o_check_on_replica o_begin o_for_update c_begin c_replica c_insufficient o_commit c_commit

# A trigger that is added while the call waits for the table fires.
permutation o_begin o_message_trigger c_begin c_accept o_commit c_commit
permutation o_begin o_account_trigger c_begin c_debit o_commit c_commit
# While account is locked against writes, a debit waits with its key already reserved.
permutation o_begin o_share_lock c_begin c_debit o_probe o_commit c_commit
# The foreign key's check finds an account missing despite that lock. It waits only for a stronger one.
permutation o_begin o_share_lock c_begin c_debit_4 c_commit o_commit
permutation o_begin o_exclusive_lock c_begin c_debit_4 o_commit c_commit
# A debit locks the record table before account, so it does not deadlock with a session that locks both in that order.
permutation o_begin o_lock_records c_begin c_debit o_lock_table o_commit c_commit

# A call holds no lock on the records' index while it waits for the key or for account, nor after its insert.
permutation o_begin o_debit c_begin c_debit o_reindex_records o_commit c_commit
permutation c_begin c_replay c_commit o_begin o_lock_table c_begin c_debit o_lock_index o_commit c_commit
permutation c_begin c_other_key c_commit c_begin c_debit o_lock_index c_commit
# Nor does it hold account's index while it waits for the row. With SQL, that depends on the foreign key's plan.
permutation o_begin o_for_update c_begin c_direct c_debit o_reindex_account o_commit c_commit
# A credit whose key is taken fails without reading the account.
permutation c_begin o_credit o_begin o_reindex_account c_credit c_commit o_commit

# A conflict on the account has the SQLSTATE that clients retry, whether the UPDATE or the foreign key's check finds it.
permutation c_begin o_update c_sqlstate c_commit
permutation c_begin o_delete c_sqlstate c_commit
# The snapshot sees both a deleted account and its replacement. Even an insufficient debit notices the deletion.
permutation c_begin o_delete c_insert c_insufficient c_commit
permutation c_begin o_delete c_replica c_debit c_commit
# It also notices the deletion of a later version of the row.
permutation c_begin o_update o_delete c_insufficient c_commit
# The replacement fills a gap, so it comes first in the index. The UPDATE goes on to the deleted row.
permutation o_leave_gap o_vacuum c_begin o_delete_4 c_insert_4 c_debit_4 c_commit
# Without the foreign key's check, the UPDATE passes over the insufficient old row.
permutation c_begin o_delete c_replica c_insert c_insufficient c_commit
# An index that was built after the snapshot has the old row under its new key.
permutation c_begin o_rebuild_key c_replay c_renamed c_commit
# If that is the index of account, the foreign key's check still locks the row.
permutation c_begin o_rebuild_account_key o_begin o_for_update c_insufficient o_commit c_commit
# The UPDATE is rejected before it looks at the balance.
permutation o_publish c_begin c_insufficient c_commit
# The foreign key's check ignores a child table that is added while the call waits. This comes last, because the
# table then stays on SQL.
permutation o_begin o_inherit c_begin c_credit_child o_commit c_commit
