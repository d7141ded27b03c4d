# The table owner loses a privilege that it had directly, through a role, or as a superuser. Another session's next call
# fails as plain SQL would for the owner, even inside an open transaction, at every isolation level.

setup
{
    CREATE ROLE idempotency_test_owner;
    CREATE ROLE idempotency_test_group;
    ALTER TABLE account OWNER TO idempotency_test_owner;
    ALTER TABLE request_result OWNER TO idempotency_test_owner;
    ALTER TABLE processed_message OWNER TO idempotency_test_owner;
    ALTER TABLE idempotency_record OWNER TO idempotency_test_owner;
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN coalesce(result, 'nothing');
    EXCEPTION WHEN insufficient_privilege THEN
        RETURN SQLERRM;
    END $$;
    -- Runs a debit, a credit and a request with one key, and looks up the debit's record.
    CREATE FUNCTION calls(key text) RETURNS text LANGUAGE sql VOLATILE AS $$
        SELECT concat_ws(' | ', told(format('SELECT debit_once(1, %L, 100)', key)),
            told(format('SELECT consume_once(''s'', md5(%L)::uuid, 1, 50)', key)),
            told(format('SELECT response FROM run_sql_once(''s'', ''test:v1'', %L, ''1'', ''SELECT 7'')', key)),
            told(format('SELECT state FROM find_request(''1'', ''debit:v1'', %L)', key)))
    $$;
    REVOKE USAGE ON SCHEMA public FROM PUBLIC;
}
teardown
{
    GRANT USAGE ON SCHEMA public TO PUBLIC;
    DROP FUNCTION calls;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM account;
    ALTER TABLE account OWNER TO CURRENT_USER;
    ALTER TABLE request_result OWNER TO CURRENT_USER;
    ALTER TABLE processed_message OWNER TO CURRENT_USER;
    ALTER TABLE idempotency_record OWNER TO CURRENT_USER;
    GRANT ALL ON account, request_result, processed_message, idempotency_record TO CURRENT_USER;
    DROP OWNED BY idempotency_test_owner;
    DROP OWNED BY idempotency_test_group;
    DROP ROLE idempotency_test_owner;
    DROP ROLE idempotency_test_group;
}

session caller
step c_begin { BEGIN; }
step c_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step c_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step c_first { SELECT calls('first'); }
step c_next { SELECT calls('next'); }
step c_commit { COMMIT; }

session admin
step a_grant { GRANT USAGE ON SCHEMA public TO idempotency_test_owner; }
step a_revoke { REVOKE USAGE ON SCHEMA public FROM idempotency_test_owner; }
step a_join { GRANT USAGE ON SCHEMA public TO idempotency_test_group; GRANT idempotency_test_group TO idempotency_test_owner; }
step a_leave { REVOKE idempotency_test_group FROM idempotency_test_owner; }
step a_super { ALTER ROLE idempotency_test_owner SUPERUSER; }
step a_no_super { ALTER ROLE idempotency_test_owner NOSUPERUSER; }
step a_no_insert { REVOKE INSERT ON request_result, processed_message, idempotency_record FROM idempotency_test_owner; }
step a_begin { BEGIN; }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session oracle
step total { SELECT balance, (SELECT count(*) FROM request_result) AS requests, (SELECT count(*) FROM processed_message) AS messages,
                    (SELECT count(*) FROM idempotency_record) AS records FROM account; }

# The privilege is lost between two autocommit calls.
permutation a_grant c_first a_revoke c_first c_next a_grant c_next total
permutation a_join c_first a_leave c_first c_next total
permutation a_super c_first a_no_super c_first c_next total
permutation a_grant a_super a_no_insert c_first a_no_super c_first c_next total

# The privilege is lost between two calls of one transaction.
permutation a_grant c_begin c_first a_revoke c_first c_next c_commit total
permutation a_join c_begin c_first a_leave c_first c_next c_commit total
permutation a_super c_begin c_first a_no_super c_first c_next c_commit total
permutation a_join c_rr c_first a_leave c_first c_next c_commit total
permutation a_super c_serializable c_first a_no_super c_first c_next c_commit total

# The loss applies only after its commit, and never if it is rolled back.
permutation a_grant c_first a_begin a_revoke c_first a_commit c_first total
permutation a_super c_first a_begin a_no_super c_next a_rollback c_first total
