# SERIALIZABLE sees the reads and writes of the functions. In each write skew, one of the two transactions fails.

setup
{
    INSERT INTO account VALUES (1, 100), (2, 100);
    CREATE PROCEDURE refused_debit(account_id int8) LANGUAGE plpgsql AS $$
    BEGIN
        PERFORM debit_once(account_id, 'k', 150);
        RAISE 'the debit succeeded' USING ERRCODE = '22000';
    EXCEPTION WHEN raise_exception THEN
    END $$;
}
teardown
{
    DROP PROCEDURE refused_debit;
    -- A key whose deleted record is still in the index would be inserted with SQL.
    TRUNCATE account, request_result, processed_message, accepted_message, idempotency_record;
}

session one
setup { BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off; }
step a_sum { SELECT sum(balance) FROM account; }
step a_count { SELECT count(*) FROM request_result; }
step a_debit { SELECT debit_once(1, 'k', 100); }
step a_refused { CALL refused_debit(1); }
step a_credit_other { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 2, 100); }
step a_find { SELECT state FROM find_request('s', 'test:v1', 'a'); }
step a_reserve_other { SELECT state FROM reserve_request('s', 'test:v1', 'b', '1'); SELECT state FROM complete_request('1'); }
step a_attempt_other { SELECT state FROM begin_attempt('s', 'test:v1', 'b', '1'); }
step a_find_debit { SELECT state FROM find_request('2', 'debit:v1', 'k'); }
step a_find_credit { SELECT state FROM find_request('s', 'consume:v1', '00000000-0000-0000-0000-000000000002'); }
step a_find_message { SELECT state FROM find_request('s', 'accept:v1', 'a'); }
step a_accept_other { SELECT accept_message('s', 'b'); }
step a_accept_batch { SELECT verdict FROM accept_messages('s', ARRAY['b', 'c']); }
step a_snapshot { SELECT; }
step a_replay { SELECT replayed FROM debit_request(1, 'k', 100); }
step a_write_other { UPDATE account SET balance = 7 WHERE account_id = 2; }
step a_commit { COMMIT; }

session two
setup { BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off; }
step b_sum { SELECT sum(balance) FROM account; }
step b_count { SELECT count(*) FROM request_result; }
step b_debit { SELECT debit_once(2, 'k', 100); }
step b_refused { CALL refused_debit(2); }
step b_credit_other { SELECT consume_once('s', '00000000-0000-0000-0000-000000000002', 1, 100); }
step b_find { SELECT state FROM find_request('s', 'test:v1', 'b'); }
step b_reserve_other { SELECT state FROM reserve_request('s', 'test:v1', 'a', '1'); SELECT state FROM complete_request('1'); }
step b_find_debit { SELECT state FROM find_request('1', 'debit:v1', 'k'); }
step b_find_credit { SELECT state FROM find_request('s', 'consume:v1', '00000000-0000-0000-0000-000000000001'); }
step b_find_message { SELECT state FROM find_request('s', 'accept:v1', 'b'); }
step b_accept_other { SELECT accept_message('s', 'a'); }
step b_read { SELECT balance FROM account WHERE account_id = 2; }
step b_debit_again { SELECT replayed FROM debit_request(1, 'k', 100); }
step b_commit { COMMIT; }

session three
step t_debit { UPDATE account SET balance = 200 WHERE account_id = 1; SELECT debit_once(1, 'k', 100); }
step t_purge { DELETE FROM request_result; }

# Each transaction reads what the other one's debit changes.
permutation a_sum b_sum a_debit b_debit a_commit b_commit
permutation a_count b_count a_debit b_debit a_commit b_commit
# Each credits the account whose balance the other has found insufficient.
permutation a_refused b_refused a_credit_other b_credit_other a_commit b_commit
# Each inserts the key that the other has found absent.
permutation a_find b_find a_reserve_other b_reserve_other a_commit b_commit
permutation a_find b_find a_attempt_other b_reserve_other a_commit b_commit
permutation a_find_debit b_find_debit a_debit b_debit a_commit b_commit
permutation a_find_credit b_find_credit a_credit_other b_credit_other a_commit b_commit
permutation a_find_message b_find_message a_accept_other b_accept_other a_commit b_commit
permutation a_find_message b_find_message a_accept_batch b_accept_other a_commit b_commit
# One replays a record that was purged at READ COMMITTED, and that the other has inserted again.
permutation t_debit a_snapshot t_purge b_read b_debit_again a_replay a_write_other b_commit a_commit
# The same holds if another purged record lies between those two.
permutation t_debit a_snapshot t_purge t_debit t_purge b_read b_debit_again a_replay a_write_other b_commit a_commit
# Without those reads, calls with different keys and accounts both commit.
permutation a_debit b_debit a_commit b_commit
permutation a_credit_other b_credit_other a_commit b_commit
permutation a_accept_other b_accept_other a_commit b_commit
