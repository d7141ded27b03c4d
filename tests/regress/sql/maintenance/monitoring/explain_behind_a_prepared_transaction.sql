-- If the session that holds a key is waiting for a prepared transaction, explain_request() names that
-- transaction as the root blocker.
\i tests/regress/helpers/start.psql
SELECT count(*) = 0 AS lacks_dblink FROM pg_available_extensions WHERE name = 'dblink' \gset
\if :lacks_dblink
\echo SKIPPED: this server has no dblink
\quit
\endif
CREATE TABLE stock (item text);
INSERT INTO stock VALUES ('a');
BEGIN;
UPDATE stock SET item = 'b';
PREPARE TRANSACTION 'idempotency_test_head';
CREATE EXTENSION dblink;
SELECT dblink_connect('holder', format('dbname=%L host=%L port=%s user=%L', current_database(), split_part(current_setting('unix_socket_directories'), ',', 1), current_setting('port'), current_user)) \g /dev/null
SELECT dblink_send_query('holder', $$BEGIN; SELECT state FROM public.reserve_request('s', 'test:v1', 'k', '1'); UPDATE public.stock SET item = 'c'$$);
DO $$ BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP;
END $$;
SELECT regexp_replace(line, '.*(holds the key).*|role \w+', '\1') AS line FROM explain_request('s', 'test:v1', 'k') AS line;
ROLLBACK PREPARED 'idempotency_test_head';
SELECT dblink_disconnect('holder');
