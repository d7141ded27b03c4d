# Another table references account with cascading actions. A debit neither waits for a lock on that table, as a
# migration might hold, nor takes one.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE TABLE bill (account_id bigint REFERENCES account ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE ROLE idempotency_test_app;
    GRANT USAGE ON SCHEMA public TO idempotency_test_app;
    SELECT grant_idempotency('idempotency_test_app', 'use', scopes => ARRAY['*']);
}
teardown
{
    DROP TABLE bill;
    DELETE FROM request_result;
    DELETE FROM account;
    SELECT revoke_idempotency('idempotency_test_app');
    DROP OWNED BY idempotency_test_app;
    DROP ROLE idempotency_test_app;
}

session migration
step m_begin { BEGIN; }
step m_lock { LOCK TABLE bill; }
step m_commit { COMMIT; }

session app
setup { SET ROLE idempotency_test_app; }
step a_begin { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step a_debit { SELECT debit_once(1, 'k', 100); }
step a_commit { COMMIT; }

permutation m_begin m_lock a_begin a_debit a_commit m_commit
permutation a_begin a_debit m_begin m_lock m_commit a_commit
