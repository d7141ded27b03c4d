# An import skips held keys at first, and waits for them when no others remain. It never ends while a
# key lacks a record.

setup {
    CREATE TABLE old_key AS SELECT 's' AS scope, 'k' || n AS key, to_jsonb(n) AS request, to_jsonb(n * 10) AS response, 200 AS status, now() AS at
      FROM generate_series(1, 4) AS n;
    CREATE FUNCTION is_old(key text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
    BEGIN
        IF key = 'k4' THEN PERFORM pg_advisory_xact_lock(1); END IF;
        RETURN true;
    END $$;
}
teardown { DROP TABLE old_key; DROP FUNCTION is_old; DELETE FROM idempotency_record; DELETE FROM operation_contract; }

session one
step a_begin { BEGIN; }
step a_reserve { SELECT state FROM reserve_request('s', 'pay:v1', 'k2', '2'); }
step a_lock { LOCK TABLE idempotency_record IN ACCESS EXCLUSIVE MODE; }
step a_complete { SELECT state FROM complete_request('"performed here"'); }
step a_import { SELECT import_requests('pay:v1', 'TABLE old_key'); }
step a_commit { COMMIT; }
step a_hold { SELECT FROM pg_advisory_lock(1); }
step a_let { SELECT FROM pg_advisory_unlock(1); }
step a_rollback { ROLLBACK; }

session two
step b_import { SELECT import_requests('pay:v1', 'TABLE old_key'); }
step b_one { SELECT import_requests('pay:v1', 'SELECT * FROM old_key WHERE is_old(key)', 1); }
step b_all { CALL import_all_requests('pay:v1', 'TABLE old_key', 2); }
step b_all_slowly { CALL import_all_requests('pay:v1', 'SELECT * FROM old_key WHERE is_old(key)', 2); }
step b_no_wait { SET idempotency.wait_timeout = 0; }
step b_contract { SELECT FROM configure_operation('pay:v1', jsonb_build_object('wait_timeout', '10 ms')); }
step b_serializable { SET default_transaction_isolation = serializable; }
step b_begin { BEGIN; }
step b_commit { COMMIT; }
step b_rollback { ROLLBACK; }
teardown { RESET idempotency.wait_timeout; RESET default_transaction_isolation; }

session three
step c_retry { SELECT state, replayed, response FROM run_sql_once('s', 'pay:v1', 'k3', '3', 'SELECT ''performed now'''); }
step c_first { SELECT state, replayed, response FROM run_sql_once('s', 'pay:v1', 'k1', '1', 'SELECT ''performed now'''); }

session oracle
step total { SELECT request_key, response FROM idempotency_record ORDER BY 1; }

permutation a_begin a_reserve b_import total a_complete a_commit b_import total
permutation a_begin a_reserve b_import total a_rollback b_import total
# If only a held key remains, the import waits for it, up to its wait timeout.
permutation a_begin a_reserve b_import b_import a_rollback b_import total
permutation a_begin a_reserve b_import b_import a_complete a_commit total
permutation a_begin a_reserve b_import b_no_wait b_import(*) b_begin b_commit a_rollback
permutation a_begin a_reserve b_import b_contract b_import(*) b_begin b_commit a_rollback
# The procedure commits all other keys before it waits.
permutation a_begin a_reserve b_all total a_rollback total
permutation a_begin a_reserve b_serializable b_all a_complete a_commit total
# A concurrent retry waits for the import. It replays the imported response, or executes if the import rolls back.
permutation b_begin b_import c_retry b_commit total
permutation b_begin b_import c_retry b_rollback b_import total
# Two imports at once: the second waits, because the first may roll back.
permutation b_begin b_import a_import b_commit a_import total
permutation b_begin b_import a_import b_rollback a_import total
# An import waits for a lock on the table.
permutation a_begin a_lock b_import a_commit b_import
# If a call records the key that an import has selected, the import continues with the next key.
permutation a_hold b_one c_first a_let total
# The same races for the procedure: with a timeout, with another import, and with a call that records a selected key.
permutation a_begin a_reserve b_contract b_all(*) b_begin b_commit a_rollback total
permutation a_begin a_import b_all a_commit total
permutation a_begin a_import b_all a_rollback total
permutation a_hold b_all_slowly c_first a_let total
