# Two consumers of one subscriber submit overlapping batches. Each shared message is applied exactly once, even if the
# first consumer rolls back, or its effect fails for that message. This file also has the races of accept_message() whose
# own files run on the SQL edition, which lacks consume_batch().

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
    -- Both functions pause the second consumer while the gate is closed. The first has a constant result, for an index.
    CREATE FUNCTION gate(timestamptz) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$
    BEGIN
        PERFORM pg_advisory_xact_lock_shared(1) WHERE current_setting('application_name') = 'two';
        RETURN 1;
    END $$;
    CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.gate(now()); RETURN NULL; END';
}
teardown { DELETE FROM accepted_message; DELETE FROM operation_contract; DROP FUNCTION take, m, gate, stop CASCADE; DROP TABLE parcel; }

session one
setup { SET deadlock_timeout = '10ms'; SET application_name = 'one'; }
step a_begin { BEGIN; }
step a_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step a_b { SELECT verdict FROM consume_batch('s', ARRAY['b'], ARRAY[m('b')], 'take(jsonb)'); }
step a_ab { SELECT verdict FROM consume_batch('s', ARRAY['a', 'b'], ARRAY[m('a'), m('b')], 'take(jsonb)'); }
step a_fails { SELECT verdict, message FROM consume_batch('s', ARRAY['a', 'b'], ARRAY[m('a'), m('b', 'one')], 'take(jsonb)'); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
setup { SET deadlock_timeout = '10ms'; SET application_name = 'two'; }
step b_begin { BEGIN; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM parcel; }
step b_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step b_cba { SELECT verdict FROM consume_batch('s', ARRAY['c', 'b', 'a'], ARRAY[m('c'), m('b'), m('a')], 'take(jsonb)'); }
step b_fails { SELECT verdict FROM consume_batch('s', ARRAY['c', 'b', 'a'], ARRAY[m('c'), m('b', 'one'), m('a')], 'take(jsonb)'); }
step b_limited { SELECT verdict FROM consume_batch('s', ARRAY['c', 'b', 'a'], ARRAY[m('c'), m('b'), m('a')], 'take(jsonb)', wait_timeout => '10 ms'); }
step b_patient { SELECT verdict FROM consume_batch('s', ARRAY['c', 'b', 'a'], ARRAY[m('c'), m('b'), m('a')], 'take(jsonb)', wait_timeout => '1 hour'); }
# At SERIALIZABLE, the message of 40001 depends on the server's version.
step b_40001 { DO $$ BEGIN PERFORM consume_batch('s', ARRAY['c', 'b', 'a'], ARRAY[m('c'), m('b'), m('a')], 'take(jsonb)'); EXCEPTION WHEN serialization_failure THEN RAISE '40001'; END $$; }
step b_single { SELECT accept_message('s', 'b', m('b')); }
step b_abandon { SELECT state FROM abandon_request('s', 'accept:v1', 'b'); }
step b_commit { COMMIT; }

session neighbour
step n_call { SELECT verdict FROM consume_batch('other', ARRAY['b'], ARRAY[m('other b')], 'take(jsonb)'); }

session operator
step o_contract { SELECT FROM configure_operation('accept:v1', jsonb_build_object('wait_timeout', '10 ms')); }
step o_trigger { CREATE TRIGGER stop AFTER INSERT ON accepted_message EXECUTE FUNCTION stop(); }
step o_index { CREATE INDEX ON accepted_message (gate(accepted_at)); }
# A rebuilt primary key index has a higher OID, so it is updated after the added index.
step o_reindex { REINDEX INDEX CONCURRENTLY accepted_message_pkey; }
step o_close { SELECT FROM pg_advisory_lock(1); }
step o_purge { DELETE FROM accepted_message WHERE message_id = 'b'; DELETE FROM parcel; }
step o_open { SELECT FROM pg_advisory_unlock(1); }

session oracle
step total { SELECT p.order_id, p.taken_by, m.subscriber FROM parcel AS p FULL JOIN accepted_message AS m ON p.order_id = CASE m.subscriber WHEN 's' THEN m.message_id ELSE 'other b' END ORDER BY 1; }

permutation a_begin a_ab b_begin b_cba n_call a_commit b_commit total
permutation a_begin a_ab b_begin b_cba a_rollback b_commit total
# The effect fails for b in the first session, so the second applies it.
permutation a_begin a_fails b_begin b_fails a_commit b_commit total
# The second consumer has another body for b. That is a mismatch only if the first commits.
permutation a_begin a_b b_fails a_commit total
permutation a_begin a_b b_fails a_rollback total
# The wait ends at the timeout of the argument or the contract, and nothing is applied. A longer timeout changes nothing.
permutation a_begin a_b b_begin b_limited(*) b_commit a_commit total
permutation o_contract a_begin a_b b_begin b_cba(*) b_commit a_commit total
permutation a_begin a_b b_patient a_commit total
permutation a_begin a_b b_patient a_rollback total
# Above READ COMMITTED, the second consumer fails with 40001 if the first commits after its snapshot.
permutation b_rr a_b b_cba b_commit total
permutation a_begin a_b b_rr b_cba a_commit b_commit total
permutation a_ser a_b b_ser b_40001 a_commit b_commit total
permutation a_ser a_b b_ser b_cba a_rollback b_commit total
# accept_message() and abandon_request() wait for the batch.
permutation a_begin a_ab b_single a_commit total
permutation a_begin a_ab b_abandon a_commit total
permutation a_begin a_ab b_abandon a_rollback a_ab total
# The record of b is deleted after the second consumer's insert has found a conflict, so that consumer applies b.
permutation o_trigger o_close a_begin a_b b_cba a_commit o_purge o_open total
# The second consumer has inserted the row of a, but not its index entry. It loses a and b, and applies only c.
permutation o_index o_reindex o_close b_cba a_ab o_open total
