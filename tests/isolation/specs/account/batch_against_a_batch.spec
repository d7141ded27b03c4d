# Two consumers debit overlapping batches, which name their accounts and keys in opposite orders. The second waits
# without a deadlock. At READ COMMITTED it then replays the common items, a refusal included, and applies its others to
# the new balances. At higher levels it gets 40001, and its retry does that.

setup { INSERT INTO account VALUES (1, 100), (2, 100); }
teardown { DELETE FROM request_result; DELETE FROM account; }

session one
setup { SET deadlock_timeout = '10ms'; }
step a_begin { BEGIN; }
step a_batch { SELECT * FROM debit_batch(ARRAY[1, 1, 2], ARRAY['x', 'big', 'y'], ARRAY[60, 50, 10]); }
# Whether it sees the new account of its first item depends on the access path.
step a_early { SELECT verdict FROM debit_batch(ARRAY[0, 1, 2], ARRAY['x', 'x', 'y'], ARRAY[1, 1, 10]) OFFSET 1; }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
setup { SET deadlock_timeout = '10ms'; }
step b_rc { BEGIN; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step b_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step b_batch {
    SELECT * FROM debit_batch(ARRAY[2, 2, 1, 1, 1, 1], ARRAY['z', 'y', 'w', 'big', 'x', 'x'],
                              ARRAY[5, 10, 30, 50, 60, 60]);
}
# Its keys are all different. The committed balance would pay for p, but not the balance that the first batch leaves.
step b_other_keys { SELECT * FROM debit_batch(ARRAY[2, 1, 1], ARRAY['r', 'p', 'q'], ARRAY[90, 70, 40]); }
step b_late { SELECT verdict FROM debit_batch(ARRAY[0, 1], ARRAY['x', 'x'], ARRAY[1, 1]); }
step b_commit { COMMIT; }

session holder
step h_lock { BEGIN; SELECT FROM account WHERE account_id = 2 FOR NO KEY UPDATE; }
step h_debit { BEGIN; SELECT debit_once(2, 'y', 10); }
step h_commit { COMMIT; }

session oracle
step open_account { INSERT INTO account VALUES (0, 100); }
step total {
    SELECT account_id, balance, string_agg(request_key || ' ' || state, ', ' ORDER BY request_key COLLATE "C") AS keys
      FROM account JOIN idempotency_keys ON scope = account_id::text GROUP BY 1, 2 ORDER BY 1;
}

permutation a_begin a_batch b_rc b_batch a_commit b_commit total
permutation a_begin a_batch b_rc b_batch a_rollback b_commit total
permutation a_begin a_batch b_rc b_other_keys a_commit b_commit b_other_keys total
# The first batch waits for its second account while it holds its first.
permutation h_lock a_begin a_batch b_rc b_batch h_commit a_commit b_commit total
# An account is created while the first batch waits. That batch must not go back for its key, which the second holds.
permutation h_debit a_early open_account b_late(a_early) h_commit total

permutation a_begin a_batch b_rr b_batch a_commit b_commit b_rr b_batch b_commit total
permutation a_begin a_batch b_rr b_other_keys a_commit b_commit total
permutation a_begin a_batch b_rr b_batch a_rollback b_commit total
permutation a_begin a_batch b_serializable b_batch a_commit b_commit b_serializable b_batch b_commit total
permutation a_begin a_batch b_serializable b_other_keys a_commit b_commit total
permutation a_begin a_batch b_serializable b_batch a_rollback b_commit total
