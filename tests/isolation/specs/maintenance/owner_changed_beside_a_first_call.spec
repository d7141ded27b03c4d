# A table's owner changes while a session's first call waits, after it has read the old owner. The call fails with 40001
# rather than run as the old owner, and its retry succeeds.

setup
{
    CREATE ROLE idempotency_test_heir;
    GRANT USAGE ON SCHEMA public TO idempotency_test_heir;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN coalesce(result, 'nothing');
    EXCEPTION WHEN OTHERS THEN
        RETURN SQLSTATE;
    END $$;
}
teardown
{
    DROP FUNCTION told;
    DELETE FROM accepted_message;
    ALTER TABLE accepted_message OWNER TO CURRENT_USER;
    DROP OWNED BY idempotency_test_heir;
    DROP ROLE idempotency_test_heir;
}

session dba
step d_begin { BEGIN; }
step d_give { ALTER TABLE accepted_message OWNER TO idempotency_test_heir; }
step d_commit { COMMIT; }

session first
step f_accept { SELECT told($$SELECT accept_message('s', 'first')$$); }
step f_again { SELECT told($$SELECT accept_message('s', 'first')$$); }

permutation d_begin d_give f_accept d_commit f_again
