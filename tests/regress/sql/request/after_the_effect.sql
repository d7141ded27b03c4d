-- What happens between an effect and its commit, and after a commit fails.
\i tests/regress/helpers/start.psql
CREATE TABLE payment (n bigint GENERATED ALWAYS AS IDENTITY, cents bigint, at_once text, deferred text);
CREATE TABLE told (n bigint, whence text, request_key text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO told SELECT NEW.n, TG_ARGV[0], (SELECT c.request_key FROM current_request() AS c);
    RETURN NULL;
END $$;
CREATE TRIGGER at_once AFTER INSERT ON payment FOR EACH ROW EXECUTE FUNCTION note('at once');
CREATE CONSTRAINT TRIGGER deferred AFTER INSERT ON payment DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION note('deferred');

-- A deferred trigger fires at commit, after the effect has ended, so current_request() returns no row there.
SELECT state FROM run_sql_once('s', 'pay:v1', 'k1', '5', 'INSERT INTO payment (cents) VALUES (($1 #>> ''{}'')::bigint) RETURNING n');
SELECT whence, request_key FROM told ORDER BY n, whence;

-- If the effect runs SET CONSTRAINTS ALL IMMEDIATE, the deferred trigger sees the current request.
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO payment (cents) VALUES (7);
    SET CONSTRAINTS ALL IMMEDIATE;
    RETURN 'true';
END $$;
TRUNCATE told;
SELECT state FROM run_once('s', 'pay:v1', 'k3', '5', 'pay(jsonb)');
SELECT whence, request_key FROM told ORDER BY n, whence;

-- If a deferred trigger fails at commit, the effect and its record are rolled back.
CREATE FUNCTION refuses() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'too late'; END $$;
CREATE CONSTRAINT TRIGGER refuses AFTER INSERT ON payment DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.cents = 8) EXECUTE FUNCTION refuses();
SELECT count(*) AS before FROM payment \gset
SELECT state FROM run_sql_once('s', 'pay:v1', 'k4', '8', 'INSERT INTO payment (cents) VALUES (8) RETURNING n');
SELECT count(*) = :before AS "nothing was paid" FROM payment;
SELECT count(*) AS "found" FROM find_request('s', 'pay:v1', 'k4');

-- A response is final only after commit. After a rollback, the same key can produce a different response.
BEGIN;
SELECT state, replayed FROM run_sql_once('s', 'pay:v1', 'k5', '9', 'INSERT INTO payment (cents) VALUES (9) RETURNING to_jsonb(''first''::text)');
ROLLBACK;
SELECT state, replayed, response FROM run_sql_once('s', 'pay:v1', 'k5', '9', 'INSERT INTO payment (cents) VALUES (9) RETURNING to_jsonb(''second''::text)');

-- A cursor WITH HOLD is materialized before the unfinished reservation fails the commit. It survives, and returns rows
-- that were never committed.
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'k6', '10');
INSERT INTO payment (cents) VALUES (10);
DECLARE kept CURSOR WITH HOLD FOR SELECT cents FROM payment WHERE cents = 10;
COMMIT;
SELECT count(*) AS "paid" FROM payment WHERE cents = 10;
SELECT count(*) AS "found" FROM find_request('s', 'pay:v1', 'k6');
FETCH ALL FROM kept;
SELECT name, is_holdable FROM pg_cursors WHERE name = 'kept';
CLOSE kept;
