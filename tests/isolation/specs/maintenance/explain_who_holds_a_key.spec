# explain_request() names the session that holds an uncommitted key, and reports waiting calls. Neither it nor the views
# wait for that session. Times and process IDs are masked.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION told(scope text, operation text, request_key text) RETURNS SETOF text LANGUAGE sql AS $$
        SELECT regexp_replace(regexp_replace(regexp_replace(line, '\d+-\d\d-\d\d \d\d:\d\d:\d\d[.\d]*\+00', '(time)', 'g'),
                   'Session \d+ \([^)]*\)', 'Session (who)'), 'backend\(\d+\)', 'backend(pid)')
          FROM explain_request(scope, operation, request_key) AS line
    $$;
}
teardown
{
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM account;
    DELETE FROM idempotency_record;
}

session holder
setup { SET application_name = 'shop'; }
step h_begin { BEGIN; }
step h_debit { SELECT debit_once(1, 'k', 100); }
step h_reserve { SELECT state FROM reserve_request('s', 'test:v1', 'k', '1'); }
step h_savepoint { SAVEPOINT s; }
step h_release { RELEASE s; }
step h_delete { DELETE FROM request_result; }
step h_complete { SELECT state FROM complete_request('1'); }
step h_commit { COMMIT; }
step h_rollback { ROLLBACK; }

session waiter
step w_debit { SELECT debit_once(1, 'k', 100); }

session person
setup { SET datestyle = iso; SET timezone = 'UTC'; SET statement_timeout = '10s'; }
step p_debit { SELECT told('1', 'debit:v1', 'k'); }
step p_request { SELECT told('s', 'test:v1', 'k'); }
step p_who { SELECT application_name FROM explain_request('s', 'test:v1', 'k') AS line
               JOIN pg_stat_activity ON line LIKE '%pg_terminate_backend(' || pid || ')%'; }
step p_views { SELECT count(*) FROM idempotency_keys; SELECT count(*) FROM idempotency_attention; }

permutation h_begin h_debit p_debit p_views w_debit p_debit h_commit p_debit
permutation h_begin h_savepoint h_reserve p_request h_release p_request p_who h_complete h_commit p_request
permutation h_begin h_debit w_debit p_debit h_rollback p_debit h_begin h_delete p_debit h_commit p_debit
