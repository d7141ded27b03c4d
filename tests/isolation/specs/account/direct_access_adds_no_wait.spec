# Above READ COMMITTED, direct access takes no lock on account that SQL would not take.

setup
{
    INSERT INTO account VALUES (1, 100);
    SELECT debit_once(1, 'old', 5);
}
teardown
{
    ALTER TABLE request_result ENABLE TRIGGER ALL;
    DELETE FROM request_result;
    DELETE FROM account;
}

session caller
step c_begin { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step c_replica { SET LOCAL session_replication_role = replica; }
step c_replay { SELECT debit_once(1, 'old', 5); }
step c_insufficient { SELECT debit_once(1, 'new', 150); }
step c_commit { COMMIT; }

session other
step o_invalidate { ALTER TABLE account ALTER balance SET STATISTICS -1; }
step o_lock_table { BEGIN; LOCK TABLE account; }
step o_disable { ALTER TABLE request_result DISABLE TRIGGER ALL; }
step o_for_update { BEGIN; SELECT FROM account FOR UPDATE; }
step o_commit { COMMIT; }

# A replay does not wait for the table, even if the session has yet to read the table's definition.
permutation o_invalidate o_lock_table c_begin c_replay c_commit o_commit
# If the foreign key's trigger does not fire, an insufficient debit does not wait for the row.
permutation o_for_update c_begin c_replica c_insufficient c_commit o_commit
permutation o_disable o_for_update c_begin c_insufficient c_commit o_commit
