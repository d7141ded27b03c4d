# idempotency.wait_timeout limits only the wait for a key. A trigger on the table waits for its locks as
# in plain SQL, and runs once.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE TABLE counter (n int);
    INSERT INTO counter VALUES (0);
    CREATE SEQUENCE runs;
    CREATE FUNCTION count_up() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        PERFORM nextval('runs');
        UPDATE counter SET n = n + 1;
        RETURN NEW;
    END $$;
    CREATE TRIGGER count_up BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION count_up();
    CREATE TRIGGER count_up BEFORE INSERT ON idempotency_record FOR EACH ROW EXECUTE FUNCTION count_up();
    CREATE VIEW total AS SELECT (SELECT balance FROM account), (SELECT count(*) FROM request_result) AS requests,
        (SELECT count(*) FROM idempotency_record) AS records, (SELECT n FROM counter), (SELECT last_value FROM runs) AS runs;
}
teardown
{
    DROP TRIGGER count_up ON request_result;
    DROP TRIGGER count_up ON idempotency_record;
    DROP FUNCTION count_up;
    DROP VIEW total;
    DROP TABLE counter;
    DROP SEQUENCE runs;
    DELETE FROM request_result;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session holder
step h_begin { BEGIN; }
step h_count { UPDATE counter SET n = n + 10; }
step h_commit { COMMIT; }
step h_rollback { ROLLBACK; }

session caller
setup { SET idempotency.wait_timeout = '50 ms'; }
step c_debit { SELECT debit_once(1, 'k', 100); }
step c_run { SELECT state, response FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 7', wait_timeout => '0'); }
step c_settings { SELECT current_setting('lock_timeout') AS lock_timeout; }

session oracle
step later { SELECT FROM pg_sleep(0.3); }
step total { TABLE total; }

permutation h_begin h_count c_debit later h_commit c_settings total
permutation h_begin h_count c_run later h_rollback c_settings total
