# As accept_batch_with_a_changed_duplicate, for consume_batch().

setup { SELECT accept_message('s', 'b', '2'); CREATE FUNCTION skip(message jsonb) RETURNS jsonb LANGUAGE sql RETURN message; }
teardown { DELETE FROM accepted_message; DROP FUNCTION skip; }

session consumer
step c_snapshot { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM accepted_message; }
step c_consume { SELECT message_id, verdict FROM consume_batch('s', ARRAY['a', 'b', 'c'], ARRAY['1', '2', '3']::jsonb[], 'skip(jsonb)'); }
step c_limited { SELECT message_id, verdict FROM consume_batch('s', ARRAY['a', 'b', 'c'], ARRAY['1', '2', '3']::jsonb[], 'skip(jsonb)', 'continue', '1000 s'); }
step c_commit { COMMIT; }

session operator
step o_delete { BEGIN; DELETE FROM accepted_message; }
step o_rollback { ROLLBACK; }
step o_forget { SELECT forget_request('s', 'accept:v1', 'b'); }

permutation o_delete c_consume o_rollback
permutation o_delete c_limited o_rollback
permutation c_snapshot o_forget c_consume c_commit
permutation c_snapshot o_forget c_limited c_commit
