# abandon_request() first waits for a lock on account, which its foreign key check needs, and then for a key that
# another transaction has inserted. The second wait times out with the in-progress error, and the session can retry.

setup
{
    INSERT INTO account VALUES (1, 1000);
}
teardown
{
    DELETE FROM request_result;
    DELETE FROM account;
}

session owner
step o_begin { BEGIN; }
step o_account { LOCK TABLE account IN ACCESS EXCLUSIVE MODE; }
step o_commit { COMMIT; }

session first
setup { SELECT count(*) FROM find_request('1', 'debit:v1', 'another'); }
step f_abandon { SELECT state FROM abandon_request('1', 'debit:v1', 'k', '100 ms'); }
step f_again { SELECT state FROM abandon_request('1', 'debit:v1', 'k'); }

session holder
step h_begin { BEGIN; }
step h_insert { INSERT INTO request_result (account_id, operation, request_key, request, response) VALUES (1, 'debit:v1', 'k', jsonb_build_object('amount', 5), jsonb_build_object('balance', 1)); }
step h_rollback { ROLLBACK; }

permutation o_begin o_account f_abandon(h_insert) h_begin h_insert o_commit f_again h_rollback
