# A batch meets debit_once on one of its keys, or a credit on one of its accounts. debit_once holds its key while it
# waits for the account, so a batch that holds the account must not wait for that key. Each key is debited once.

setup { INSERT INTO account VALUES (1, 100), (2, 100); }
teardown { DELETE FROM request_result; DELETE FROM processed_message; DELETE FROM account; }

session batch
setup { SET deadlock_timeout = '10ms'; }
step b_rc { BEGIN; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step b_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step b_impatient { SET LOCAL idempotency.wait_timeout = '10ms'; }
step b_batch { SELECT * FROM debit_batch(ARRAY[1, 1, 2, 2], ARRAY['a', 'k', 'b', 'big'], ARRAY[10, 20, 10, 120]); }
# Which call performs the common key depends on the access path, so this shows only what they all agree on.
step b_verdicts { SELECT verdict FROM debit_batch(ARRAY[1, 1, 2], ARRAY['a', 'k', 'b'], ARRAY[10, 20, 10]); }
step b_commit { COMMIT; }

session single
setup { SET deadlock_timeout = '10ms'; }
step s_begin { BEGIN; }
step s_debit { SELECT debit_once(1, 'k', 20); }
step s_state { SELECT state FROM debit_request(1, 'k', 20); }
step s_refused { SELECT debit_once(2, 'big', 120); }
step s_other_key { SELECT debit_once(1, 'other', 1); }
step s_credit { SELECT consume_once('top-up', md5('m')::uuid, 2, 50); }
step s_commit { COMMIT; }
step s_rollback { ROLLBACK; }

session holder
step h_lock { BEGIN; SELECT FROM account WHERE account_id = 2 FOR NO KEY UPDATE; }
step h_outwait { SELECT FROM pg_sleep(0.1); }
step h_commit { COMMIT; }

session oracle
step total { SELECT account_id, balance FROM account ORDER BY 1; }

permutation s_begin s_debit b_rc b_batch s_commit b_commit total
permutation s_begin s_debit b_rc b_batch s_rollback b_commit total
permutation b_rc b_batch s_debit b_commit s_credit s_refused total
# The batch waits for its second account. Meanwhile the single call starts, and waits for the batch.
permutation h_lock b_verdicts s_state(b_verdicts) h_commit total
# The committed balance would refuse an item, but a credit commits first.
permutation s_begin s_credit b_rc b_batch s_commit b_commit total

# wait_timeout ends the wait for a transaction that holds a key, but not for one that holds only an account.
permutation s_begin s_debit b_rc b_impatient b_batch(*) b_commit s_commit total
permutation s_begin s_other_key b_rc b_impatient b_batch h_outwait s_commit b_commit total

permutation s_begin s_debit b_rr b_batch s_commit b_commit b_rr b_batch b_commit total
permutation s_begin s_credit b_rr b_batch s_commit b_commit total
permutation b_rr b_batch s_debit b_commit total
permutation s_begin s_debit b_serializable b_batch s_commit b_commit b_serializable b_batch b_commit total
permutation s_begin s_credit b_serializable b_batch s_commit b_commit total
permutation b_serializable b_batch s_debit b_commit total
