# Another session changes a table while a call waits for its lock, or between two calls of one transaction. The call
# honors the change, whichever access path it used before.

setup
{
    INSERT INTO account VALUES (1, 100);
    CREATE TABLE seen (n serial, what text);
    CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO seen (what) VALUES (concat_ws(' ', TG_TABLE_NAME, TG_OP));
        RETURN NEW;
    END $$;
    CREATE FUNCTION fee() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        NEW.balance := NEW.balance - 1;
        RETURN NEW;
    END $$;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, reason);
    END $$;
    CREATE VIEW total AS
        SELECT to_jsonb(account.*) ->> 'balance' AS balance, (SELECT string_agg(concat_ws(' ', request_key, response ->> 'balance'), ', ' ORDER BY request_key) FROM request_result) AS requests,
               (SELECT string_agg(concat_ws(' ', request_key, state), ', ' ORDER BY request_key) FROM idempotency_record) AS records,
               (SELECT string_agg(what, ', ' ORDER BY n) FROM seen) AS seen FROM account;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DROP FUNCTION see, fee CASCADE;
    DROP RULE IF EXISTS also ON account;
    DROP TABLE seen;
    ALTER TABLE account DROP COLUMN IF EXISTS extra;
    ALTER TABLE account DROP CONSTRAINT IF EXISTS enough;
    ALTER TABLE request_result DROP COLUMN IF EXISTS extra;
    DROP INDEX IF EXISTS one_balance;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session dba
step a_begin { BEGIN; }
step a_column { ALTER TABLE account ADD COLUMN extra int DEFAULT 7; }
step a_trigger { CREATE TRIGGER see AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION see(); }
step a_fee { CREATE TRIGGER fee BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION fee(); }
step a_check { ALTER TABLE account ADD CONSTRAINT enough CHECK (balance > 95); }
step a_rule { CREATE RULE also AS ON UPDATE TO account DO ALSO INSERT INTO seen (what) VALUES ('rule'); }
step a_unique { INSERT INTO account VALUES (2, 90); CREATE UNIQUE INDEX one_balance ON account (balance); }
step a_type { ALTER TABLE account ALTER COLUMN balance TYPE bigint USING balance + 1000; }
step a_record_column { ALTER TABLE request_result ADD COLUMN extra int DEFAULT 7; }
step a_record_trigger { CREATE TRIGGER see AFTER INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION see(); }
step a_run_trigger { CREATE TRIGGER see AFTER INSERT OR UPDATE ON idempotency_record FOR EACH ROW EXECUTE FUNCTION see(); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }
step a_extra { SELECT extra FROM account; }
step a_record_extra { SELECT request_key, extra FROM request_result; }
step a_drop { DROP TRIGGER see ON account; }

session caller
step c_first { SELECT told($$SELECT debit_once(1, 'first', 1)$$); }
step c_begin { BEGIN; }
step c_debit { SELECT told($$SELECT debit_once(1, 'k', 10)$$); }
step c_large { SELECT told($$SELECT debit_once(1, 'large', 9)$$); }
step c_again { SELECT told($$SELECT debit_once(1, 'k', 10)$$); }
step c_second { SELECT told($$SELECT debit_once(1, 'k2', 10)$$); }
step c_run { SELECT told($$SELECT state FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 7')$$); }
step c_find { SELECT told($$SELECT state FROM find_request('1', 'debit:v1', 'first')$$); }
step c_commit { COMMIT; }

session holder
step h_begin { BEGIN; }
step h_key { SELECT told($$SELECT debit_once(1, 'k', 10)$$); }
step h_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

# The call waits for the DDL's lock, and then uses the table as it is.
permutation c_first a_begin a_column c_debit a_commit c_again a_extra total
permutation c_first a_begin a_trigger c_debit a_commit c_again total
permutation c_first a_begin a_fee c_debit a_commit c_again total
permutation c_first a_begin a_check c_debit a_commit total
permutation c_first a_begin a_rule c_debit a_commit total
permutation c_first a_begin a_unique c_large a_commit
permutation c_first a_begin a_type c_debit a_commit c_again total
permutation c_first a_begin a_trigger c_debit a_rollback c_again total
permutation c_first a_begin a_record_column c_debit a_commit c_again a_record_extra total
permutation c_first a_begin a_record_trigger c_debit a_commit c_again total
permutation c_first c_run a_begin a_run_trigger c_run a_commit total
permutation c_first a_begin a_run_trigger c_run a_commit total
# A change is also noticed in a transaction that has already called the extension.
permutation c_first c_begin c_find a_begin a_record_trigger c_debit a_commit c_commit total
permutation c_first c_begin c_run a_trigger c_debit c_second c_commit total
# The trigger is dropped after the caller's transaction, and no longer fires.
permutation c_first a_trigger c_begin c_run c_debit c_commit a_drop c_second total
# The call waits for a key, and the DDL waits for the call, so only the next call fires the new trigger.
permutation c_first h_begin h_key c_debit a_record_trigger h_rollback c_second total
