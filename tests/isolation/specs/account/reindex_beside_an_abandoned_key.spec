# abandon_request() waits for the transaction that holds a debit's key, while REINDEX queues for the table. The call
# then locks the table before its indexes, as REINDEX does, so the two do not deadlock.

setup
{
    INSERT INTO account VALUES (1, 1000);
}
teardown
{
    DELETE FROM request_result;
    DELETE FROM account;
}

session holder
step h_begin { BEGIN; }
step h_debit { SELECT debit_once(1, 'k', 5); }
step h_rollback { ROLLBACK; }

session client
setup { SET deadlock_timeout = '10 ms'; }
step c_abandon { SELECT state FROM abandon_request('1', 'debit:v1', 'k'); }

session owner
step o_reindex { REINDEX TABLE request_result; }

permutation h_begin h_debit c_abandon(o_reindex) o_reindex h_rollback
