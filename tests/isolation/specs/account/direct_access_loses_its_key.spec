# Above READ COMMITTED, a first call uses the index of its record table three times: to look up its key, to probe it,
# and to insert it. Other sessions lock that index in turn, which advances the call one use at a time. They take the key
# before the last use, so the insert loses. The call must then continue as if it had found the key taken.

setup
{
    INSERT INTO account VALUES (1, 100), (2, 100);
    CREATE TABLE effect (key text);
    CREATE TABLE kind (name text, index_name text, call text, insertion text);
    INSERT INTO kind VALUES
        ('debit', 'request_result_pkey', $$SELECT debit_once(1, $1, 5)$$,
         $$INSERT INTO request_result VALUES (1, 'debit:v1', 'k', jsonb_build_object('amount', 5), '95')$$),
        ('credit', 'processed_message_pkey', $$SELECT consume_once('s', md5($1)::uuid, 1, 5)$$,
         $$INSERT INTO processed_message (subscriber, message_id, account_id, amount)
           VALUES ('s', md5('k')::uuid, 1, 5)$$),
        ('message', 'accepted_message_pkey', $$INSERT INTO effect SELECT $1 WHERE accept_message('s', $1) RETURNING 1$$,
         $$INSERT INTO accepted_message (subscriber, message_id) VALUES ('s', 'k')$$),
        ('request', 'idempotency_record_pkey',
         $$SELECT state FROM run_sql_once('s', 'test:v1', $1, '1', format('INSERT INTO effect VALUES (%L)', $1))$$,
         $$INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
           VALUES ('s', 'test:v1', 'k', 'completed', '1', '1', now())$$);
    CREATE TABLE chosen (LIKE kind);
    CREATE TABLE earlier AS SELECT sum(waited_total) AS waits FROM idempotency_metrics;

    -- A call that fails on its key has a transaction ID only if it has inserted a row, and lost.
    CREATE FUNCTION call(key text, OUT result text, OUT code text, OUT has_id boolean) LANGUAGE plpgsql AS $$
    BEGIN
        BEGIN
            EXECUTE (SELECT call FROM chosen) INTO result USING key;
        EXCEPTION WHEN OTHERS THEN
            code := SQLSTATE;
        END;
        has_id := pg_current_xact_id_if_assigned() IS NOT NULL;
    END $$;
    CREATE PROCEDURE take_key() LANGUAGE plpgsql AS $$ BEGIN EXECUTE (SELECT insertion FROM chosen); END $$;
    CREATE PROCEDURE lock_index() LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE format('ALTER INDEX %I SET TABLESPACE pg_default', (SELECT index_name FROM chosen));
    END $$;
    -- A session's first call reads the catalog, which uses the index too. So each permutation first uses another key.
    CREATE PROCEDURE choose(text) LANGUAGE sql AS $$
        INSERT INTO chosen SELECT * FROM kind WHERE name = $1;
        SELECT call('other');
        DELETE FROM effect;
        UPDATE account SET balance = 100;
    $$;
}
teardown
{
    DROP ROUTINE choose, lock_index, take_key, call;
    DROP TABLE effect, kind, chosen, earlier;
    -- A key whose deleted record is still in the index would be inserted with SQL.
    TRUNCATE account, request_result, processed_message, accepted_message, idempotency_record;
}

session caller
setup { SET idempotency.table_access = auto; }
step debit { CALL choose('debit'); }
step credit { CALL choose('credit'); }
step message { CALL choose('message'); }
step request { CALL choose('request'); }
step c_repeatable_read { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step c_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step c_no_wait { SET LOCAL idempotency.wait_timeout = 0; }
step c_call { SELECT * FROM call('k'); }
step c_commit { COMMIT; }
step total { SELECT balance, (SELECT count(*) FROM effect) AS effects FROM account WHERE account_id = 1; }
# The counters are NULL before PostgreSQL 17, unless the library is preloaded.
step waits
{
    SELECT (sum(waited_total) = (TABLE earlier) + 1) IS NOT FALSE AS is_counted_once FROM idempotency_metrics;
}

session one
step a_lock { BEGIN; CALL lock_index(); }
step a_take_key { CALL take_key(); }
step a_commit { COMMIT; }

session two
step b_lock { BEGIN; CALL lock_index(); }
step b_commit { COMMIT; }

session three
step t_lock { BEGIN; CALL lock_index(); }
step t_commit { COMMIT; }

session holder
step h_take_key { BEGIN; CALL take_key(); }
step h_lock_table { BEGIN; LOCK TABLE accepted_message IN SHARE MODE; }
step h_insert { CALL take_key(); }
step h_commit { COMMIT; }
step h_rollback { ROLLBACK; }

# The key's record has committed. The call fails with 40001, and has no effect.
permutation debit a_lock c_repeatable_read c_call b_lock a_commit a_lock b_commit a_take_key a_commit c_commit total
permutation credit a_lock c_serializable c_call b_lock a_commit a_lock b_commit a_take_key a_commit c_commit total
permutation message a_lock c_serializable c_call b_lock a_commit a_lock b_commit a_take_key a_commit c_commit total
permutation request a_lock c_repeatable_read c_call b_lock a_commit a_lock b_commit a_take_key a_commit c_commit total

# The holder's transaction is still open, so the call waits for it. The third lock puts the holder's insert first.
permutation message a_lock c_repeatable_read c_call b_lock a_commit a_lock h_take_key t_lock b_commit a_commit t_commit
    h_commit c_commit total waits
permutation debit a_lock c_serializable c_call b_lock a_commit a_lock h_take_key t_lock b_commit a_commit t_commit
    h_rollback c_commit total waits
# That wait is limited by the timeout.
permutation message a_lock c_repeatable_read c_no_wait c_call b_lock a_commit a_lock h_take_key t_lock b_commit a_commit
    t_commit c_commit h_commit total

# The key is taken while the call waits for the table. The probe follows that wait, so the call inserts no row.
permutation message h_lock_table c_serializable c_call h_insert h_commit c_commit total
