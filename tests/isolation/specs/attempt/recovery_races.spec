# Two recovery jobs, a retry and a slow worker compete for a key that both jobs have listed. Only one changes it.

setup
{
    SELECT configure_operation('sync:v1', jsonb_build_object('repeatable', true, 'retention', '1 microsecond'));
    SELECT count(*) FROM unnest(ARRAY['expired', 'freed']) AS k,
        begin_attempt('s', 'sync:v1', k, '[]', '1 microsecond', 'aaaaaaaa-0000-4000-8000-000000000000');
}
setup { SELECT state FROM release_attempt('s', 'sync:v1', 'freed', 'aaaaaaaa-0000-4000-8000-000000000000'); }
setup
{
    CREATE TABLE listed AS SELECT * FROM find_recoverable_attempts('sync:v1', '0');
    CREATE FUNCTION verdict(key text, verdict text) RETURNS TABLE (state text, replayed bool) LANGUAGE sql AS $$
        SELECT v.state, v.replayed
          FROM listed AS l, reconcile_attempt('s', 'sync:v1', key, verdict, 'job', expected_token => l.expected_token) AS v
         WHERE l.request_key = key $$;
}
teardown
{
    DROP TABLE listed; DROP FUNCTION verdict;
    DELETE FROM idempotency_record; DELETE FROM idempotency_attempt_history; DELETE FROM operation_contract;
}

session first
setup { BEGIN; }
step a_complete { SELECT * FROM verdict('expired', 'completed'); }
step a_abandon { SELECT * FROM verdict('freed', 'abandoned'); }
step a_retries { SELECT k, state FROM unnest(ARRAY['expired', 'freed']) AS k, begin_attempt('s', 'sync:v1', k, '[]'); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session second
step b_complete { SELECT * FROM verdict('expired', 'completed'); }
step b_abandon { SELECT * FROM verdict('freed', 'abandoned'); }
step b_retry { SELECT state FROM begin_attempt('s', 'sync:v1', 'freed', '[]'); }
step b_fail { SELECT state FROM fail_attempt('s', 'sync:v1', 'expired', 'aaaaaaaa-0000-4000-8000-000000000000'); }

# The second verdict is a replay, unless the first one is rolled back.
permutation a_complete b_complete a_commit
permutation a_complete b_complete a_rollback
permutation a_abandon b_abandon a_commit
# A verdict fails after a retry has taken over, and a retry is rejected after the key was abandoned.
permutation a_retries b_complete a_commit
permutation a_retries b_abandon a_commit
permutation a_abandon b_retry a_commit
# The slow worker's failure neither raises an error nor changes the key.
permutation a_complete b_fail a_commit
permutation a_retries b_fail a_commit
