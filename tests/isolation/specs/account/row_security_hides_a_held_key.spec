# If row security hides an account, a call does not reveal that another transaction holds one of its keys, by waiting or
# by an in-progress error. It fails as for a nonexistent account.

setup
{
    INSERT INTO account VALUES (1, 1000), (2, 1000);
    CREATE ROLE idempotency_test_app;
    GRANT USAGE ON SCHEMA public TO idempotency_test_app;
    GRANT SELECT, UPDATE ON account TO idempotency_test_app;
    SELECT grant_idempotency('idempotency_test_app', 'use', scopes => ARRAY['*']);
    ALTER TABLE account ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own_account ON account USING (account_id = 1);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' | ', SQLSTATE, nullif(reason, ''));
    END $$;
}
teardown
{
    DROP FUNCTION told;
    DROP POLICY own_account ON account;
    ALTER TABLE account DISABLE ROW LEVEL SECURITY;
    SELECT revoke_idempotency('idempotency_test_app');
    DROP OWNED BY idempotency_test_app;
    DROP ROLE idempotency_test_app;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session winner
step w_begin { BEGIN; }
step w_debits { SELECT count(debit_once(n, 'k', 100)) FROM generate_series(1, 2) AS n; }
step w_consumes { SELECT count(consume_once('s', ('00000000-0000-0000-0000-00000000000' || n)::uuid, n, 50)) FROM generate_series(1, 2) AS n; }
step w_commit { COMMIT; }

session stranger
setup { SET ROLE idempotency_test_app; }
step s_no { SET idempotency.wait_timeout = 0; }
step s_ever { SET idempotency.wait_timeout = -1; }
step s_calls {
    SELECT n AS account, told(format('SELECT debit_once(%s, ''k'', 100)', n)) AS debit,
           told(format('SELECT consume_once(''s'', ''00000000-0000-0000-0000-00000000000%s'', %s, 50)', n, n)) AS consumption,
           told(format('SELECT state FROM abandon_request(''%s'', ''debit:v1'', ''k'')', n)) AS abandonment
      FROM generate_series(1, 3) AS n ORDER BY n;
}
step s_hidden { SELECT told('SELECT debit_once(2, ''k'', 100)') AS hidden, told('SELECT debit_once(3, ''k'', 100)') AS missing; }
teardown { RESET ROLE; }

permutation w_begin w_debits w_consumes s_no s_calls w_commit
permutation w_begin w_debits s_ever s_hidden w_commit
