# Another session changes an attempt between a caller's lookup and its update, where a trigger pauses the caller. The
# caller looks the attempt up again, and does not overwrite the change.

setup
{
    SELECT configure_operation('sync:v1', jsonb_build_object('repeatable', true));
    SELECT state FROM begin_attempt('s', 'sync:v1', 'k', '[]', '1 microsecond', 'aaaaaaaa-0000-4000-8000-000000000000');
    CREATE FUNCTION wait_here() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        IF current_setting('test.waits', true) = 'on' THEN PERFORM pg_advisory_xact_lock(1); END IF;
        RETURN NULL;
    END $$;
    CREATE TRIGGER wait_here BEFORE UPDATE ON idempotency_record EXECUTE FUNCTION wait_here();
}
teardown
{
    DROP TRIGGER wait_here ON idempotency_record;
    DROP FUNCTION wait_here;
    DELETE FROM idempotency_record;
    DELETE FROM idempotency_attempt_history;
    DELETE FROM operation_contract;
}

session first
setup { SET test.waits = on; }
step f_begin { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', token => 'bbbbbbbb-0000-4000-8000-000000000000'); }
step f_complete { SELECT state, attempt FROM complete_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1'); }

session second
step s_hold { SELECT pg_advisory_lock(1); }
step s_begin { SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '[]', token => 'cccccccc-0000-4000-8000-000000000000'); }
step s_renew { SELECT state, attempt FROM renew_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1 hour'); }
step s_complete { SELECT state, attempt FROM complete_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '2'); }
step s_let_go { SELECT pg_advisory_unlock(1); }
step s_total { SELECT state, attempt, left(token::text, 1) AS token, response FROM idempotency_record; }

permutation s_hold f_begin s_begin s_let_go s_total
permutation s_hold f_begin s_renew s_let_go s_total
permutation s_hold f_begin s_complete s_let_go s_total
permutation s_hold f_complete s_begin s_let_go s_total
