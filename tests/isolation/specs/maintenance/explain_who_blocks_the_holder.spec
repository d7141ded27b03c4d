# If the session that holds a key is itself blocked, explain_request() follows the chain to the root blocker, and shows
# how to terminate it. It shows no statement text. Times, ages and process IDs are masked.

setup
{
    CREATE TABLE stock (item text PRIMARY KEY, left_over int);
    INSERT INTO stock VALUES ('secret', 1), ('other', 1);
    CREATE FUNCTION told(scope text, operation text, request_key text) RETURNS SETOF text LANGUAGE sql AS $$
        SELECT regexp_replace(regexp_replace(regexp_replace(line, '\d+-\d\d-\d\d \d\d:\d\d:\d\d[.\d]*\+00', '(time)', 'g'),
                   'Session \d+ \(role [^,)]*', 'Session (role)', 'g'), ' for \d\d:\d\d:\d\d', ' for (age)', 'g')
          FROM explain_request(scope, operation, request_key) AS line
         WHERE line NOT LIKE '%pg_terminate_backend%'
    $$;
}
teardown
{
    DROP FUNCTION told;
    DROP TABLE stock;
    DELETE FROM idempotency_record;
}

session holder
setup { SET application_name = 'shop'; BEGIN; }
step h_reserve { SELECT state FROM reserve_request('s', 'test:v1', 'k', '1'); }
step h_update { UPDATE stock SET left_over = 0 WHERE item = 'other'; }
step h_rollback { ROLLBACK; }

session between
setup { SET application_name = 'between'; BEGIN; }
step b_update { UPDATE stock SET left_over = 0 WHERE item = 'other'; }
step b_both { UPDATE stock SET left_over = 0 WHERE item = 'secret'; }
step b_rollback { ROLLBACK; }

session head
setup { SET application_name = 'head'; BEGIN; }
step i_update { UPDATE stock SET left_over = 0 WHERE item = 'secret'; }
step i_rollback { ROLLBACK; }

session person
setup { SET datestyle = iso; SET timezone = 'UTC'; SET intervalstyle = postgres; }
step p_told { SELECT told('s', 'test:v1', 'k'); }
step p_whom { SELECT application_name FROM explain_request('s', 'test:v1', 'k') AS line
                JOIN pg_stat_activity ON line LIKE '%pg_terminate_backend(' || pid || ')%'; }

permutation i_update b_update h_reserve b_both h_update p_told p_whom i_rollback b_rollback h_rollback
