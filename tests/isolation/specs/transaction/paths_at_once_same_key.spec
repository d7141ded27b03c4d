# Two sessions use the same key, one with direct access and one through SPI. They wait and replay as if both used the
# same access path. The first session in each permutation holds the key.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE TABLE effect (n int);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN concat_ws(' ', coalesce(result, 'nothing'), idempotency_last_table_access());
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, reason);
    END $$;
    CREATE VIEW total AS
        SELECT balance, (SELECT count(*) FROM request_result) AS requests, (SELECT count(*) FROM processed_message) AS messages,
               (SELECT count(*) FROM idempotency_record) AS records, (SELECT count(*) FROM effect) AS effects FROM account;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DROP TABLE effect;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session direct
setup { SET idempotency.table_access = 'auto'; }
step d_begin { BEGIN; }
step d_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step d_other { SELECT told($$SELECT debit_once(1, 'k', 101)$$); }
step d_consume { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step d_consume_other { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 51)$$); }
step d_run { SELECT told($$SELECT concat_ws(' ', state, replayed, response) FROM run_sql_once('s', 'test:v1', 'k', '1', 'INSERT INTO effect VALUES (1) RETURNING n')$$); }
step d_run_other { SELECT told($$SELECT concat_ws(' ', state, replayed, response) FROM run_sql_once('s', 'test:v1', 'k', '2', 'INSERT INTO effect VALUES (2) RETURNING n')$$); }
step d_commit { COMMIT; }
step d_rollback { ROLLBACK; }

session spi
setup { SET idempotency.table_access = 'spi'; }
step s_begin { BEGIN; }
step s_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step s_other { SELECT told($$SELECT debit_once(1, 'k', 101)$$); }
step s_consume { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step s_consume_other { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 51)$$); }
step s_run { SELECT told($$SELECT concat_ws(' ', state, replayed, response) FROM run_sql_once('s', 'test:v1', 'k', '1', 'INSERT INTO effect VALUES (1) RETURNING n')$$); }
step s_run_other { SELECT told($$SELECT concat_ws(' ', state, replayed, response) FROM run_sql_once('s', 'test:v1', 'k', '2', 'INSERT INTO effect VALUES (2) RETURNING n')$$); }
step s_not_long { SELECT told($$SELECT state FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 1', wait_timeout => '0')$$); }
step s_commit { COMMIT; }
step s_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

permutation d_begin d_debit s_begin s_debit d_commit s_debit s_commit total
permutation d_begin d_debit s_begin s_debit d_rollback s_debit s_commit total
permutation s_begin s_debit d_begin d_debit s_commit d_debit d_commit total
permutation s_begin s_debit d_begin d_debit s_rollback d_debit d_commit total
permutation d_begin d_debit s_other d_commit total
permutation s_begin s_debit d_other s_commit total
permutation d_begin d_debit s_other d_rollback total
permutation s_begin s_debit d_other s_rollback total

permutation d_begin d_consume s_begin s_consume d_commit s_consume s_commit total
permutation d_begin d_consume s_begin s_consume d_rollback s_consume s_commit total
permutation s_begin s_consume d_begin d_consume s_commit d_consume d_commit total
permutation s_begin s_consume d_begin d_consume s_rollback d_consume d_commit total
permutation d_begin d_consume s_consume_other d_commit total
permutation s_begin s_consume d_consume_other s_commit total

permutation d_begin d_run s_begin s_run d_commit s_run s_commit total
permutation d_begin d_run s_begin s_run d_rollback s_run s_commit total
permutation s_begin s_run d_begin d_run s_commit d_run d_commit total
permutation s_begin s_run d_begin d_run s_rollback d_run d_commit total
permutation d_begin d_run s_run_other d_commit total
permutation s_begin s_run d_run_other s_commit total
permutation d_begin d_run s_not_long d_commit s_not_long total

# A record that one access path has committed replays or mismatches on the other.
permutation d_debit s_debit d_debit s_other d_other total
permutation s_consume d_consume s_consume d_consume_other total
permutation d_run s_run d_run s_run_other total
