# The record is deleted after the loser's insert has found a conflict, and before its lookup. A statement trigger on
# processed_message pauses the loser at that point.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE VIEW total AS
        SELECT account_id, balance,
               (SELECT count(*) FROM request_result AS r
                 WHERE r.account_id = a.account_id) AS requests,
               (SELECT count(*) FROM processed_message AS m
                 WHERE m.account_id = a.account_id) AS messages
          FROM account AS a ORDER BY account_id;
    CREATE FUNCTION stop_the_loser() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        IF current_setting('application_name') LIKE '%loser' THEN
            PERFORM pg_advisory_xact_lock_shared(4711);
        END IF;
        RETURN NULL;
    END $$;
    CREATE TRIGGER stop AFTER INSERT ON processed_message FOR EACH STATEMENT
        EXECUTE FUNCTION stop_the_loser();
}
teardown
{
    DROP VIEW total;
    DROP TRIGGER stop ON processed_message;
    DROP FUNCTION stop_the_loser;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session winner
step w_begin { BEGIN; }
step w_call { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance; }
step w_commit { COMMIT; }

session loser
step l_call { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance; }
step l_again {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL AS redelivery;
}

session purger
step p_close { SELECT pg_advisory_lock(4711); }
step p_purge { DELETE FROM processed_message; }
step p_open { SELECT pg_advisory_unlock(4711); }

session oracle
step total { TABLE total; }

# The record is deleted, so the loser reserves the ID again and executes.
permutation p_close w_begin w_call l_call w_commit p_purge p_open l_again total
# The record is deleted and recreated by another session, so the loser reports a redelivery.
permutation p_close w_begin w_call l_call w_commit p_purge w_call p_open l_again total
# The record is not deleted, so the loser reports a redelivery.
permutation p_close w_begin w_call l_call w_commit p_open l_again total
