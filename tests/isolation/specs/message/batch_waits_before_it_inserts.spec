# With a wait_timeout, a batch waits for the transactions that hold its IDs before it inserts any. A consumer that is
# still working on those messages can therefore accept the rest in any order, without a deadlock.

setup {
    -- A new subscriber for each permutation, because dead index entries would change the batch's access to the table.
    CREATE TABLE subscriber AS SELECT gen_random_uuid()::text;
    CREATE FUNCTION skip(message jsonb) RETURNS jsonb LANGUAGE sql RETURN message;
}
teardown { DROP TABLE subscriber; DROP FUNCTION skip; }

session first
step f_b { BEGIN; SELECT accept_message((TABLE subscriber), 'b'); }
step f_a { SELECT accept_message((TABLE subscriber), 'a'); }
step f_commit { COMMIT; }
step f_rollback { ROLLBACK; }

session second
step s_c { BEGIN; SELECT accept_message((TABLE subscriber), 'c'); }
step s_a { SELECT accept_message((TABLE subscriber), 'a'); }
step s_commit { COMMIT; }

session batch
step b_accept { SELECT message_id, verdict FROM accept_messages((TABLE subscriber), ARRAY['a', 'b', 'c'], NULL, '1000 s'); }
step b_consume { SELECT message_id, verdict FROM consume_batch((TABLE subscriber), ARRAY['a', 'b', 'c'], NULL, 'skip(jsonb)', 'continue', '1000 s'); }
step b_time_out {
    DO $$
    DECLARE
        before int8 := pg_stat_get_xact_tuples_inserted('accepted_message'::regclass);
    BEGIN
        PERFORM FROM accept_messages((TABLE subscriber), ARRAY['a', 'b', 'c'], NULL, '0');
    EXCEPTION WHEN lock_not_available THEN
        RAISE NOTICE 'dead rows: %', pg_stat_get_xact_tuples_inserted('accepted_message'::regclass) - before;
    END $$;
}

permutation f_b b_accept f_a f_commit
permutation f_b b_consume f_a f_commit
# Another transaction takes c while the batch waits for b. The batch then waits for c, and still does not hold a.
permutation f_b b_accept s_c f_rollback s_a s_commit
# A batch that times out has written nothing.
permutation f_b b_time_out f_commit
