# A record is deleted after the loser's insert has found a conflict, and before its lookup. A statement trigger on
# accepted_message pauses the loser at that point. The loser then retries only that message.

setup
{
    CREATE FUNCTION stop_the_loser() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        IF current_setting('application_name') LIKE '%loser' THEN
            PERFORM pg_advisory_xact_lock_shared(4711);
        END IF;
        RETURN NULL;
    END $$;
    CREATE TRIGGER stop AFTER INSERT ON accepted_message FOR EACH STATEMENT EXECUTE FUNCTION stop_the_loser();
}
teardown
{
    DROP TRIGGER stop ON accepted_message;
    DROP FUNCTION stop_the_loser;
    DELETE FROM accepted_message;
}

session winner
step w_begin { BEGIN; }
step w_call { SELECT accept_message('s', 'b'); }
step w_other { SELECT accept_message('s', 'b', '1'); }
step w_commit { COMMIT; }

session loser
step l_call { SELECT message_id, verdict FROM accept_messages('s', ARRAY['b', 'a']); }
step l_single { SELECT accept_message('s', 'b'); }

session purger
step p_close { SELECT pg_advisory_lock(4711); }
step p_purge { DELETE FROM accepted_message; }
step p_open { SELECT pg_advisory_unlock(4711); }

session oracle
step total { SELECT message_id, message FROM accepted_message ORDER BY 1; }

# The record is deleted, so the loser accepts the message.
permutation p_close w_begin w_call l_call w_commit p_purge p_open total
permutation p_close w_begin w_call l_single w_commit p_purge p_open total
# The record is deleted and recreated with other content, so the loser reports a mismatch.
permutation p_close w_begin w_call l_call w_commit p_purge w_other p_open total
permutation p_close w_begin w_call l_single w_commit p_purge w_other p_open total
