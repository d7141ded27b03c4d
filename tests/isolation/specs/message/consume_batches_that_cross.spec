# Two consumers of one subscriber submit overlapping batches. Each shared message is applied exactly once, even if the
# first consumer rolls back, or its effect fails for that message.

setup
{
    CREATE TABLE parcel (order_id text PRIMARY KEY, taken_by text);
    CREATE FUNCTION m(name text, fails text DEFAULT NULL) RETURNS jsonb LANGUAGE sql AS 'SELECT jsonb_build_object(''order'', name, ''fails'', fails)';
    CREATE FUNCTION take(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    BEGIN
        IF message ->> 'fails' = current_setting('application_name') THEN
            RAISE EXCEPTION 'not here';
        END IF;
        INSERT INTO parcel VALUES (message ->> 'order', right(current_setting('application_name'), 3));
        RETURN NULL;
    END $$;
}
teardown { DELETE FROM accepted_message; DROP FUNCTION take, m; DROP TABLE parcel; }

session one
setup { SET deadlock_timeout = '10ms'; SET application_name = 'one'; }
step a_begin { BEGIN; }
step a_ab { SELECT verdict FROM consume_batch('s', ARRAY['a', 'b'], ARRAY[m('a'), m('b')], 'take(jsonb)'); }
step a_fails { SELECT verdict, message FROM consume_batch('s', ARRAY['a', 'b'], ARRAY[m('a'), m('b', 'one')], 'take(jsonb)'); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
setup { SET deadlock_timeout = '10ms'; SET application_name = 'two'; }
step b_begin { BEGIN; }
step b_cba { SELECT verdict FROM consume_batch('s', ARRAY['c', 'b', 'a'], ARRAY[m('c'), m('b'), m('a')], 'take(jsonb)'); }
step b_fails { SELECT verdict FROM consume_batch('s', ARRAY['c', 'b', 'a'], ARRAY[m('c'), m('b', 'one'), m('a')], 'take(jsonb)'); }
step b_commit { COMMIT; }

session neighbour
step n_call { SELECT verdict FROM consume_batch('other', ARRAY['b'], ARRAY[m('other b')], 'take(jsonb)'); }

session oracle
step total { SELECT p.order_id, p.taken_by, m.subscriber FROM parcel AS p FULL JOIN accepted_message AS m ON p.order_id = CASE m.subscriber WHEN 's' THEN m.message_id ELSE 'other b' END ORDER BY 1; }

permutation a_begin a_ab b_begin b_cba n_call a_commit b_commit total
permutation a_begin a_ab b_begin b_cba a_rollback b_commit total
# The effect fails for b in the first session, so the second applies it.
permutation a_begin a_fails b_begin b_fails a_commit b_commit total
