# The effect is dropped and recreated during a batch, which must call it again because a message has failed. The
# messages are not at fault, so the whole call fails and records nothing, and a retry applies them all.

setup
{
    CREATE TABLE gate AS SELECT 1 AS n;
    CREATE TABLE parcel (grams int CHECK (grams > 0));
    CREATE FUNCTION take(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    BEGIN
        UPDATE gate SET n = n;
        INSERT INTO parcel VALUES ((message->>'grams')::int);
        RETURN message;
    END $$;
}
teardown
{
    DROP FUNCTION take(jsonb);
    DROP TABLE gate, parcel;
    DELETE FROM accepted_message;
}

session owner
step o_begin { BEGIN; UPDATE gate SET n = n; }
step o_again {
    DROP FUNCTION take(jsonb);
    CREATE FUNCTION take(message jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT message';
}
step o_commit { COMMIT; }

session consumer
step c_consume {
    SELECT message_id, verdict, sqlstate
      FROM consume_batch('s', ARRAY['m1', 'm2', 'm3'], ARRAY[jsonb_build_object('grams', 0), jsonb_build_object('grams', 1), jsonb_build_object('grams', 2)], 'take(jsonb)');
}
step c_marks { SELECT count(*) FROM accepted_message; }

permutation o_begin c_consume o_again o_commit c_marks c_consume c_marks
