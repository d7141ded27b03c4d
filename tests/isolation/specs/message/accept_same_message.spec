# Two consumers of one subscriber accept the same message. The second waits. It reports a redelivery if the first
# commits, and accepts the message if the first rolls back. Another subscriber does not wait.

setup { SELECT 1; }
teardown { DELETE FROM accepted_message; }

session winner
step w_rc { BEGIN; }
step w_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_call { SELECT accept_message('s', 'm', '1') AS first; }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session loser
step l_rc { BEGIN; }
step l_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step l_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step l_call { SELECT accept_message('s', 'm', '1') AS first; }
step l_other { SELECT accept_message('s', 'm', '2') AS first; }
step l_limited { SELECT accept_message('s', 'm', '1', '10 ms') AS first; }
step l_abandon { SELECT state FROM abandon_request('s', 'accept:v1', 'm'); }
step l_commit { COMMIT; }

session neighbour
step n_call { SELECT accept_message('s2', 'm', '1') AS first; }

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
