# A debit finds the balance too low, and the balance is raised before the call returns. The debit succeeds or reports an
# insufficient balance, and is never mistaken for an update that a trigger suppressed.

setup
{
    INSERT INTO account VALUES (1, 50);
    CREATE FUNCTION hold_up() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        PERFORM pg_advisory_xact_lock(1);
        RETURN NULL;
    END $$;
    CREATE TRIGGER hold_up AFTER UPDATE ON account FOR EACH STATEMENT EXECUTE FUNCTION hold_up();
}
teardown
{
    DROP TRIGGER hold_up ON account;
    DROP FUNCTION hold_up;
    DELETE FROM request_result;
    DELETE FROM account;
}

session one
step a_lock { SELECT FROM pg_advisory_lock(1); }
step a_credit { UPDATE account SET balance = 500; }
step a_less { UPDATE account SET balance = 60; }
step a_unlock { SELECT FROM pg_advisory_unlock(1); }
step a_total { SELECT balance, (SELECT count(*) FROM request_result) AS requests FROM account; }

session two
step b_debit { SELECT debit_once(1, 'k', 100); }

permutation a_lock b_debit a_credit a_unlock a_total
permutation a_lock b_debit a_less a_unlock a_total
