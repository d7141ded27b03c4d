# run_batch meets another batch, with its keys in the opposite order, or run_once. It waits without a deadlock, and its
# effect gets only the keys that remain new. Above READ COMMITTED it gets 40001, and its retry replays.

setup {
    CREATE TABLE work (key text, done_by jsonb);
    CREATE FUNCTION work(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (ordinality bigint, response jsonb)
    LANGUAGE sql AS $$
        INSERT INTO work SELECT unnest(keys), to_jsonb(keys);
        SELECT generate_series(1, cardinality(keys)), to_jsonb(keys)
    $$;
    CREATE FUNCTION deliver(keys text[], wait_timeout interval DEFAULT NULL) RETURNS SETOF idempotency_item
    LANGUAGE sql AS $$
        SELECT * FROM run_batch(array_fill('s'::text, ARRAY[cardinality(keys)]), 'a:v1', keys,
                                array_fill('1'::jsonb, ARRAY[cardinality(keys)]), 'work(text[], text[], jsonb[])',
                                wait_timeout)
    $$;
}
teardown { DELETE FROM idempotency_record; DROP FUNCTION deliver, work; DROP TABLE work; }

session one
setup { SET deadlock_timeout = '10ms'; }
step a_begin { BEGIN; }
step a_batch { SELECT * FROM deliver(ARRAY['b', 'c']); }
step a_three { SELECT * FROM deliver(ARRAY['a', 'b', 'c']); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
setup { SET deadlock_timeout = '10ms'; }
step b_rc { BEGIN; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step b_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step b_batch { SELECT * FROM deliver(ARRAY['d', 'c', 'b', 'a', 'c', 'a']); }
step b_impatient { SELECT * FROM deliver(ARRAY['d', 'c'], '10 ms'); }
step b_patient { SELECT * FROM deliver(ARRAY['d', 'c'], '1 hour'); }
step b_two { SELECT * FROM deliver(ARRAY['a', 'b']); }
step b_commit { COMMIT; }

session single
step s_begin { BEGIN; }
step s_call { SELECT replayed, response FROM run_sql_once('s', 'a:v1', 'c', '1', 'INSERT INTO work VALUES (''c'')'); }
step s_commit { COMMIT; }
step s_rollback { ROLLBACK; }

session oracle
step store_a { SELECT FROM deliver(ARRAY['a']); }
step purge_a { DELETE FROM idempotency_record WHERE request_key = 'a'; DELETE FROM work; }
step total { SELECT * FROM work ORDER BY 1; }

permutation a_begin a_batch b_rc b_batch a_commit b_commit total
permutation a_begin a_batch b_rc b_batch a_rollback b_commit total
# The first batch waits for c while it holds b. The second waits for b, and does not take c.
permutation s_begin s_call a_begin a_batch b_rc b_batch s_rollback a_commit b_commit total
permutation s_begin s_call b_rc b_batch s_commit b_commit total
# A record is purged while the first batch waits. That batch must not go back for its key, which the second holds.
permutation store_a s_begin s_call a_three purge_a b_two(a_three) s_commit total
permutation b_rc b_batch s_call b_commit total
permutation a_begin a_batch b_rc b_impatient(*) b_commit a_commit total
permutation a_begin a_batch b_rc b_patient a_commit b_commit total

permutation a_begin a_batch b_rr b_batch a_commit b_commit b_rr b_batch b_commit total
permutation s_begin s_call b_rr b_batch s_commit b_commit total
permutation a_begin a_batch b_serializable b_batch a_commit b_commit b_serializable b_batch b_commit total
permutation s_begin s_call b_serializable b_batch s_commit b_commit total
