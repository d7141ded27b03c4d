# The record is deleted after the loser's insert has found a conflict, and before its lookup. A statement trigger on
# request_result pauses the loser at that point.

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
    CREATE TRIGGER stop AFTER INSERT ON request_result FOR EACH STATEMENT
        EXECUTE FUNCTION stop_the_loser();
}
teardown
{
    DROP VIEW total;
    DROP TRIGGER stop ON request_result;
    DROP FUNCTION stop_the_loser;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session winner
step w_begin { BEGIN; }
step w_call { SELECT debit_once(1, 'k', 100); }
step w_commit { COMMIT; }

session loser
step l_call { SELECT debit_once(1, 'k', 100); }
step l_again { SELECT replayed, response FROM debit_request(1, 'k', 100); }

session purger
step p_close { SELECT pg_advisory_lock(4711); }
step p_purge { DELETE FROM request_result; }
step p_open { SELECT pg_advisory_unlock(4711); }

session oracle
step total { TABLE total; }

# The record is deleted, so the loser reserves the key again and executes.
permutation p_close w_begin w_call l_call w_commit p_purge p_open l_again total
# The record is deleted and recreated by another session, so the loser replays the new record.
permutation p_close w_begin w_call l_call w_commit p_purge w_call p_open l_again total
# The record is not deleted, so the loser replays it.
permutation p_close w_begin w_call l_call w_commit p_open l_again total
