# Two consumers of one subscriber accept the same message. The second waits. It reports a redelivery if the first
# commits, and accepts the message if the first rolls back. Another subscriber does not wait. The same holds
# if either consumer uses accept_messages().

setup { SELECT 1; }
# Above READ COMMITTED, a key whose deleted record is still in the index would be inserted with SQL.
teardown { TRUNCATE accepted_message; }

session winner
step w_rc { BEGIN; }
step w_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_call { SELECT accept_message('s', 'm', '1') AS first; }
step w_batch { SELECT verdict FROM accept_messages('s', ARRAY['m', 'n'], ARRAY['1', '1']::jsonb[]); }
step w_delete { DELETE FROM accepted_message; }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session loser
step l_rc { BEGIN; }
step l_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step l_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step l_call { SELECT accept_message('s', 'm', '1') AS first; }
step l_other { SELECT accept_message('s', 'm', '2') AS first; }
step l_limited { SELECT accept_message('s', 'm', '1', '10 ms') AS first; }
step l_patient { SELECT accept_message('s', 'm', '1', '1 hour') AS first; }
step l_batch { SELECT verdict FROM accept_messages('s', ARRAY['l', 'm', 'n'], ARRAY['1', '1', '1']::jsonb[]); }
step l_batch_other { SELECT verdict FROM accept_messages('s', ARRAY['l', 'm', 'n'], ARRAY['1', '2', '1']::jsonb[]); }
step l_batch_limited { SELECT verdict FROM accept_messages('s', ARRAY['l', 'm', 'n'], ARRAY['1', '1', '1']::jsonb[], '10 ms'); }
# At SERIALIZABLE, the message of 40001 depends on the server's version.
step l_batch_40001 { DO $$ BEGIN PERFORM accept_messages('s', ARRAY['l', 'm', 'n']); EXCEPTION WHEN serialization_failure THEN RAISE '40001'; END $$; }
step l_snapshot { SELECT count(*) FROM accepted_message; }
step l_abandon { SELECT state FROM abandon_request('s', 'accept:v1', 'm'); }
step l_commit { COMMIT; }

session neighbour
step n_call { SELECT accept_message('s2', 'm', '1') AS first; }
step n_batch { SELECT verdict FROM accept_messages('s2', ARRAY['m', 'n'], NULL, '1 hour'); }

session oracle
step total { SELECT subscriber, message_id, message, comparison FROM accepted_message ORDER BY 1, 2; }

permutation w_rc w_call l_rc l_call n_call w_commit l_commit total
permutation w_rc w_call l_rc l_call w_rollback l_commit total
permutation w_rc w_call l_rc l_other w_commit l_commit total
permutation w_rc w_call l_rc l_other w_rollback l_commit total
permutation w_rc w_call l_rc l_limited(*) l_commit w_commit total
permutation w_rc w_call l_rr l_call w_commit l_commit total
permutation w_ser w_call l_ser l_call w_commit l_commit total
permutation w_ser w_call l_ser l_call w_rollback l_commit total

# abandon_request() also waits. It returns completed after a commit, and abandons the ID after a rollback.
permutation w_rc w_call l_rc l_abandon w_commit l_commit total
permutation w_rc w_call l_rc l_abandon w_rollback l_commit w_rc w_call w_rollback total

# The loser is a batch, in which the shared ID lies between two new ones.
permutation w_rc w_call l_rc l_batch n_batch w_commit l_commit total
permutation w_rc w_call l_rc l_batch w_rollback l_commit total
permutation w_rc w_call l_rc l_batch_other w_commit l_commit total
permutation w_rc w_call l_rc l_batch_other w_rollback l_commit total
permutation w_rc w_call l_rc l_batch_limited(*) l_commit w_commit total
permutation w_rc w_call l_rr l_batch w_commit l_commit total
permutation w_ser w_call l_ser l_batch_40001 w_commit l_commit total
permutation w_ser w_call l_ser l_batch w_rollback l_commit total
# The winner is a batch.
permutation w_rc w_batch l_rc l_call w_commit l_commit total
permutation w_rc w_batch l_rc l_abandon w_commit l_commit total
permutation w_rc w_batch l_rc l_abandon w_rollback l_commit w_batch total
# The winner commits after the loser's snapshot, but before its call. The loser fails with 40001.
permutation l_rr l_snapshot w_call l_call l_commit total
permutation l_rr l_snapshot w_call l_batch l_commit total
permutation l_ser l_snapshot w_ser w_call w_commit l_call l_commit total
# A timeout also limits the wait above READ COMMITTED. If the winner rolls back in time, the loser accepts the message.
permutation w_ser w_call l_ser l_limited(*) l_commit w_commit total
permutation w_ser w_call l_rr l_patient w_rollback l_commit total
# The record is deleted after the loser's snapshot, which still sees it. The message is therefore a redelivery.
permutation w_call l_rr l_snapshot w_delete l_call l_commit total
permutation w_call l_rr l_snapshot w_delete l_batch l_commit total
