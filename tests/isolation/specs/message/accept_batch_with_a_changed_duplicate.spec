# A batch has the duplicate b between new messages, while another transaction deletes or erases the record of b. An
# INSERT of b would wait for the DELETE, and would fail at REPEATABLE READ after the erasure. The batch does neither.

setup { SELECT accept_message('s', 'b', '2'); }
teardown { DELETE FROM accepted_message; }

session consumer
step c_snapshot { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM accepted_message; }
step c_accept { SELECT message_id, verdict FROM accept_messages('s', ARRAY['a', 'b', 'c'], ARRAY['1', '2', '3']::jsonb[]); }
step c_limited { SELECT message_id, verdict FROM accept_messages('s', ARRAY['a', 'b', 'c'], ARRAY['1', '2', '3']::jsonb[], '1000 s'); }
step c_commit { COMMIT; }

session operator
step o_delete { BEGIN; DELETE FROM accepted_message; }
step o_rollback { ROLLBACK; }
step o_forget { SELECT forget_request('s', 'accept:v1', 'b'); }

permutation o_delete c_accept o_rollback
permutation o_delete c_limited o_rollback
permutation c_snapshot o_forget c_accept c_commit
permutation c_snapshot o_forget c_limited c_commit
