# Two consumers read one stream, as during a partition reassignment. The second waits for the first, and accepts only
# later positions. Other streams and subscribers do not wait.

setup
{
    CREATE FUNCTION wait_here() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        IF current_setting('test.waits', true) = 'on' THEN PERFORM pg_advisory_xact_lock(1); END IF;
        RETURN NULL;
    END $$;
    CREATE TRIGGER wait_here BEFORE INSERT ON accepted_position EXECUTE FUNCTION wait_here();
    SELECT accept_position('s', 'log/0', 10);
}
teardown
{
    DROP TRIGGER wait_here ON accepted_position;
    DROP FUNCTION wait_here;
    DELETE FROM accepted_position;
}

session one
step a_begin { BEGIN; }
step a_11 { SELECT accept_position('s', 'log/0', 11) AS beyond; }
step a_12 { SELECT accept_position('s', 'log/0', 12) AS beyond; }
step a_first { SELECT accept_position('s', 'log/9', 1) AS beyond; }
step a_many { SELECT verdict FROM accept_positions('s', 'log/0', ARRAY[11, 12]); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
step b_begin { BEGIN; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step b_10 { SELECT accept_position('s', 'log/0', 10) AS beyond; }
step b_11 { SELECT accept_position('s', 'log/0', 11) AS beyond; }
step b_12 { SELECT accept_position('s', 'log/0', 12) AS beyond; }
step b_first { SELECT accept_position('s', 'log/9', 1) AS beyond; }
step b_limited { SELECT accept_position('s', 'log/0', 11, '10 ms') AS beyond; }
step b_many { SELECT "position", verdict FROM accept_positions('s', 'log/0', ARRAY[11, 12, 13]); }
step b_many_first { SELECT "position", verdict FROM accept_positions('s', 'log/9', ARRAY[1, 2]); }
step b_many_old { SELECT "position", verdict FROM accept_positions('s', 'log/0', ARRAY[9, 10]); }
step b_many_limited { SELECT "position", verdict FROM accept_positions('s', 'log/0', ARRAY[11, 12], '10 ms'); }
step b_find { SELECT find_position('s', 'log/0'); }
step b_written { SELECT pg_current_xact_id_if_assigned() IS NOT NULL AS has_written; }
step b_commit { COMMIT; }

session slow
setup { SET test.waits = on; }
step s_11 { SELECT accept_position('s', 'log/0', 11) AS beyond; }
step s_first { SELECT accept_position('s', 'log/9', 1) AS beyond; }
step s_many { SELECT "position", verdict FROM accept_positions('s', 'log/0', ARRAY[11, 12]); }
step s_many_first { SELECT "position", verdict FROM accept_positions('s', 'log/9', ARRAY[1, 2]); }

session neighbour
step n_call { SELECT accept_position('s', 'log/1', 1) AS stream; SELECT accept_position('t', 'log/0', 1) AS subscriber; }
step n_many { SELECT verdict FROM accept_positions('s', 'log/1', ARRAY[1, 2]) UNION ALL SELECT verdict FROM accept_positions('t', 'log/0', ARRAY[1, 2]); }

step n_hold { SELECT FROM pg_advisory_lock(1); }
step n_let_go { SELECT FROM pg_advisory_unlock(1); }

session oracle
step total { SELECT subscriber, stream, "position" FROM accepted_position ORDER BY 1, 2; }

# The second session accepts its position only if it is beyond the committed one. If not, it writes nothing.
permutation a_begin a_11 b_begin b_11 n_call a_commit b_written b_commit total
permutation a_begin a_11 b_begin b_11 a_rollback b_commit total
permutation a_begin a_11 b_begin b_12 a_commit b_commit total
permutation a_begin a_12 b_begin b_11 a_commit b_commit total
permutation a_begin a_first b_begin b_first a_commit b_written b_commit total
permutation a_begin a_first b_begin b_first a_rollback b_commit total
# A batch that waited is checked again against the position that the first session committed.
permutation a_begin a_12 b_begin b_many a_commit b_commit total
permutation a_begin a_12 b_begin b_many a_rollback b_commit total
# Neither a redelivery nor find_position() waits.
permutation a_begin a_11 b_10 b_find a_commit b_find total
permutation a_begin a_11 b_begin b_limited(*) b_commit a_commit total
# At REPEATABLE READ, the second session fails with 40001 if the first commits, and succeeds if it rolls back.
permutation b_rr b_find a_begin a_11 b_12 a_commit b_commit total
permutation b_rr b_find a_begin a_11 b_12 a_rollback b_commit total
# A trigger pauses one session after its check, and another accepts the same position. The paused one returns false.
permutation n_hold s_11 a_11 n_let_go total
permutation n_hold s_first a_first n_let_go total

# The same races for accept_positions(). Of a batch, only the positions beyond the committed one are accepted.
permutation a_begin a_many b_begin b_12 n_many a_commit b_commit total
permutation a_begin a_first b_begin b_many_first a_commit b_commit total
permutation a_begin a_first b_begin b_many_first a_rollback b_commit total
permutation a_begin a_11 b_many_old a_commit total
permutation a_begin a_11 b_begin b_many_limited(*) b_commit a_commit total
permutation b_rr b_find a_begin a_11 b_many a_commit b_commit total
permutation b_rr b_find a_begin a_11 b_many a_rollback b_commit total
permutation n_hold s_many a_11 n_let_go total
permutation n_hold s_many a_12 n_let_go total
permutation n_hold s_many_first a_first n_let_go total
