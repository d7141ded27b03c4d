# Two consumers of one subscriber submit overlapping batches in different orders. IDs are locked in sorted order, so
# they cannot deadlock. The second batch waits for the first if they share a new ID.

setup { SELECT accept_message('s', 'before'); }
teardown { DELETE FROM accepted_message; }

session one
setup { SET deadlock_timeout = '10ms'; }
step a_begin { BEGIN; }
step a_ab { SELECT * FROM accept_messages('s', ARRAY['a', 'before', 'b']); }
step a_b { SELECT * FROM accept_messages('s', ARRAY['b']); }
step a_mine { SELECT * FROM accept_messages('s', ARRAY['a', 'b'], ARRAY['1', '2']::jsonb[]); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
setup { SET deadlock_timeout = '10ms'; }
step b_begin { BEGIN; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step b_ba { SELECT * FROM accept_messages('s', ARRAY['c', 'b', 'a', 'b']); }
step b_theirs { SELECT * FROM accept_messages('s', ARRAY['b', 'a'], ARRAY['2', '7']::jsonb[]); }
step b_limited { SELECT * FROM accept_messages('s', ARRAY['c', 'b', 'a'], NULL, '10 ms'); }
step b_patient { SELECT * FROM accept_messages('s', ARRAY['c', 'b', 'a'], NULL, '1000 s'); }
step b_known { SELECT * FROM accept_messages('s', ARRAY['before'], NULL, '0'); }
step b_commit { COMMIT; }

session holder
step h_begin { BEGIN; }
step h_b { SELECT accept_message('s', 'b'); }
step h_rollback { ROLLBACK; }

session neighbour
step n_call { SELECT verdict FROM accept_messages('s2', ARRAY['b', 'a']); }

session oracle
step total { SELECT subscriber, message_id, message FROM accepted_message ORDER BY 1, 2; }

permutation a_begin a_ab b_begin b_ba n_call a_commit b_commit total
permutation a_begin a_ab b_begin b_ba a_rollback b_commit total
# A third session holds b, so the first batch waits while holding a. The second waits for a, and does not take b.
permutation h_begin h_b a_begin a_ab b_begin b_ba h_rollback a_commit b_commit total

permutation a_begin a_mine b_begin b_theirs a_commit b_commit total
permutation a_begin a_ab b_begin b_limited(*) b_commit a_commit total
permutation a_begin a_ab b_begin b_patient a_commit b_commit total
permutation a_begin a_b b_begin b_patient a_commit b_commit total
permutation a_begin a_ab b_begin b_known b_commit a_commit total
permutation a_begin a_ab b_rr b_ba a_commit b_commit total
