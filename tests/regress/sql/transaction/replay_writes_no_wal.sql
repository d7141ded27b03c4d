-- After the first read, replays write no WAL and assign no transaction ID. Other processes can write WAL at any time,
-- so the test requires only one of several rounds to write none.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
INSERT INTO account VALUES (1, 1000);
SELECT count(debit_once(1, 'k' || n, 1)), count(consume_once('s', md5(n::text)::uuid, 1, 1)) FROM generate_series(1, 200) AS n;
SELECT count(*) FROM generate_series(1, 200) AS n, run_sql_once('s', 'test:v1', 'k' || n, '{}', 'SELECT 7');
SELECT count(alone.accept_message('s', 'k' || n)) FROM generate_series(1, 200) AS n;
CREATE PROCEDURE t.replays() LANGUAGE plpgsql AS $$
DECLARE
    before pg_lsn;
    written numeric;
BEGIN
    FOR try IN 0..50 LOOP
        before := pg_current_wal_insert_lsn();
        FOR n IN 1..200 LOOP
            ASSERT (SELECT replayed FROM debit_request(1, 'k' || n, 1)), 'debit';
            ASSERT consume_once('s', md5(n::text)::uuid, 1, 1) IS NULL, 'consume';
            ASSERT (SELECT replayed FROM run_sql_once('s', 'test:v1', 'k' || n, '{}', 'SELECT 7')), 'run';
            ASSERT NOT accept_message('s', 'k' || n), 'accept';
            ASSERT (SELECT state = 'completed' FROM find_request('1', 'debit:v1', 'k' || n)), 'find';
        END LOOP;
        ASSERT pg_current_xact_id_if_assigned() IS NULL, 'a transaction id';
        written := pg_current_wal_insert_lsn() - before;
        EXIT WHEN try > 0 AND written = 0;
        -- The next round finds the pages already pruned and the hint bits set.
        PERFORM pg_sleep(0.05);
    END LOOP;
    ASSERT written = 0, 'WAL: ' || written;
END $$;
CALL t.replays();
BEGIN READ ONLY;
CALL t.replays();
COMMIT;
SELECT * FROM t.store();
