# The wait timeout does not limit waits for other locks, such as an account's or, here, a trigger's. If another session
# takes the key during such a wait, the timeout applies to that key, and has already expired.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        IF current_setting('app.gate', true) = 'closed' THEN
            PERFORM pg_advisory_xact_lock(1);
        END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER gate BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION gate();
    CREATE TRIGGER gate BEFORE INSERT ON processed_message FOR EACH ROW EXECUTE FUNCTION gate();
    CREATE TRIGGER gate BEFORE INSERT ON idempotency_record FOR EACH ROW EXECUTE FUNCTION gate();
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN coalesce(result, 'nothing');
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' | ', SQLSTATE, nullif(reason, ''));
    END $$;
}
teardown
{
    DROP TRIGGER gate ON request_result;
    DROP TRIGGER gate ON processed_message;
    DROP TRIGGER gate ON idempotency_record;
    DROP FUNCTION gate;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session keeper
step k_close { SELECT FROM pg_advisory_lock(1); }
step k_open { SELECT FROM pg_advisory_unlock(1); }

# The statement_timeout only keeps the test from hanging.
session bounded
setup { SET idempotency.wait_timeout = '100ms'; SET app.gate = 'closed'; SET statement_timeout = '8s'; }
step b_no { SET idempotency.wait_timeout = 0; }
step b_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step b_message { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step b_request { SELECT told($$SELECT state FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step b_done { SELECT 'done' AS b; }

session unbounded
step u_begin { BEGIN; }
step u_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step u_message { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step u_request { SELECT told($$SELECT state FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step u_commit { COMMIT; }
step u_rollback { ROLLBACK; }

session oracle
# Sleeps for longer than the wait timeout.
step later { SELECT FROM pg_sleep(0.3); }
step total { SELECT balance, (SELECT count(*) FROM request_result) AS requests, (SELECT count(*) FROM processed_message) AS messages,
                    (SELECT count(*) FROM idempotency_record) AS records FROM account; }

permutation k_close u_begin b_debit(*,k_open) later u_debit k_open b_done u_commit total
permutation k_close u_begin b_message(*,k_open) later u_message k_open b_done u_rollback total
permutation k_close u_begin b_request(*,k_open) later u_request k_open b_done u_commit total
permutation k_close u_begin b_no b_debit(*,k_open) later u_debit k_open b_done u_rollback b_debit total
# If nobody takes the key, the call waits for the trigger's lock as long as necessary, and succeeds.
permutation k_close b_debit(*,k_open) later k_open b_done total
permutation k_close b_no b_request(*,k_open) later k_open b_done total
