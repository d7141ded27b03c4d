-- One transaction has 20,000 reservations and as many subtransactions. Neither a new reservation nor the end of a
-- subtransaction may scan all reservations. The generous timeout stops a quadratic implementation.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 100000);
SET statement_timeout = '60s';
BEGIN;
SELECT count(*) FROM generate_series(1, 20000) AS n, reserve_request('s', 'test:v1', n::text, '1');
-- Commit and roll back subtransactions while all reservations are open.
DO $$ BEGIN FOR n IN 1..20000 LOOP BEGIN PERFORM 1; EXCEPTION WHEN division_by_zero THEN NULL; END; END LOOP; END $$;
DO $$ BEGIN FOR n IN 1..20000 LOOP BEGIN RAISE division_by_zero; EXCEPTION WHEN division_by_zero THEN NULL; END; END LOOP; END $$;
SELECT count(*) FROM generate_series(1, 20000) AS n, find_request('s', 'test:v1', n::text) AS r WHERE r.state = 'acquired';
SELECT count(*) FROM generate_series(1, 20000) AS n, complete_request('s', 'test:v1', n::text, '1');
-- Do the same after all are completed.
DO $$ BEGIN FOR n IN 1..20000 LOOP BEGIN PERFORM 1; EXCEPTION WHEN division_by_zero THEN NULL; END; END LOOP; END $$;
DO $$ BEGIN FOR n IN 1..20000 LOOP BEGIN RAISE division_by_zero; EXCEPTION WHEN division_by_zero THEN NULL; END; END LOOP; END $$;
-- Complete one reservation in each of 20,000 subtransactions, and roll them all back.
SAVEPOINT all_of_them;
DO $$ BEGIN
    FOR n IN 1..20000 LOOP
        BEGIN
            PERFORM reserve_request('t', 'test:v1', n::text, '1');
            PERFORM complete_request('t', 'test:v1', n::text, '1');
        EXCEPTION WHEN division_by_zero THEN NULL;
        END;
    END LOOP;
END $$;
ROLLBACK TO all_of_them;
SELECT count(*) FROM idempotency_record WHERE scope = 't';
COMMIT;
SELECT count(*), count(*) FILTER (WHERE state = 'completed') AS completed FROM idempotency_record;
