-- A call reads and changes only its own record, even if others differ from it only in the scope, the operation or the
-- key, and have the same state and token.
\i tests/regress/helpers/start.psql
SELECT FROM unnest('{a:v1,b:v1}'::text[]) AS operation,
            define_operation(operation, retention => '1 day', repeatable => true, transient_statuses => '{503}');
-- The last identity has the three others as neighbors. They precede it in the index, so a lookup finds them first.
CREATE TABLE t.identity AS
    SELECT *, format('%L, %L, %L', scope, operation, request_key) AS arguments
      FROM (VALUES (1, 'a', 'b:v1', 'b'), (2, 'b', 'a:v1', 'b'), (3, 'b', 'b:v1', 'a'), (4, 'b', 'b:v1', 'b'))
           AS v (n, scope, operation, request_key);
CREATE FUNCTION t.token(run int) RETURNS uuid LANGUAGE sql RETURN md5(run::text)::uuid;
-- Everything that is stored or reported about the other identities.
CREATE FUNCTION t.others(own int) RETURNS text[] LANGUAGE sql AS $$
    SELECT array_agg(concat(r, h, (SELECT f FROM find_request(scope, operation, request_key) AS f),
                            (SELECT (a.state, a.created_at) FROM find_attempt(scope, operation, request_key) AS a),
                            attempt_may_have_acted(scope, operation, request_key, t.token(1))) ORDER BY n, h)
      FROM t.identity LEFT JOIN idempotency_record AS r USING (scope, operation, request_key)
      LEFT JOIN idempotency_attempt_history AS h USING (scope, operation, request_key)
     WHERE n <> own
$$;
-- Makes the call for each identity in turn, and returns the four states or results.
CREATE FUNCTION t.each(call text, OUT states text[]) LANGUAGE plpgsql AS $$
DECLARE
    own t.identity;
    others text[];
    state text;
BEGIN
    FOR own IN TABLE t.identity ORDER BY n LOOP
        others := t.others(own.n);
        EXECUTE format('SELECT COALESCE(to_jsonb(r) ->> ''state'', r::text) FROM ' || call || ' AS r', own.arguments) INTO state;
        ASSERT t.others(own.n) = others, format('the call for %s has affected another key', own.arguments);
        states := states || state;
    END LOOP;
END $$;
CREATE FUNCTION t.purge(text, text, text) RETURNS bigint LANGUAGE sql AS $$
    UPDATE idempotency_record SET completed_at = now() - interval '2 days' WHERE (scope, operation, request_key) = ($1, $2, $3);
    SELECT purge_idempotency_batch(10);
$$;
\set clear 'TRUNCATE idempotency_record, idempotency_attempt_history'
\pset format unaligned
\pset tuples_only on

-- Attempts. After a slow insert, begin_attempt() updates its record to restart the lease.
CREATE FUNCTION t.slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.11); RETURN NEW; END';
CREATE TRIGGER slow BEFORE INSERT ON idempotency_record
    FOR EACH ROW WHEN ((NEW.scope, NEW.operation, NEW.request_key) = ('b', 'b:v1', 'b')) EXECUTE FUNCTION t.slow();
SELECT t.each($$begin_attempt(%s, '1', '1 hour', t.token(1))$$);
DROP TRIGGER slow ON idempotency_record;
SELECT t.each($$renew_attempt(%s, t.token(1), '1 hour')$$);
SELECT t.each($$checkpoint_attempt(%s, t.token(1), 'sent', '1', '1 hour')$$);
SELECT t.each($$fail_attempt(%s, t.token(1))$$);
SELECT t.each($$begin_attempt(%s, '1', '1 hour', t.token(2))$$);
SELECT t.each($$mark_attempt_unknown(%s, t.token(2))$$);
SELECT t.each($$reconcile_attempt(%s, 'retry', 'not charged')$$);
SELECT t.each($$begin_attempt(%s, '1', '1 hour', t.token(3))$$);
SELECT t.each($$complete_attempt(%s, t.token(3), '2')$$);
SELECT t.each($$t.purge(%s)$$);
SELECT t.each($$begin_attempt(%s, '1', '1 hour', t.token(1))$$);
SELECT t.each($$release_attempt(%s, t.token(1))$$);
SELECT t.each($$abandon_request(%s)$$);
:clear;

-- Unused keys, and reservations that are open at the same time.
SELECT t.each($$abandon_request(%s)$$);
:clear;
BEGIN;
SELECT t.each($$reserve_request(%s, '1')$$);
SELECT t.each($$complete_request(%s, '2')$$);
COMMIT;
-- Finished neighbors do not let an unfinished reservation commit.
SELECT t.purge('b', 'b:v1', 'b');
SELECT state FROM reserve_request('b', 'b:v1', 'b', '1');
SELECT t.each($$forget_request(%s)$$);
:clear;

-- A statement runs inside the effects of all three neighbors. Each of them must still store its own number.
CREATE FUNCTION t.nested(statement text, level int DEFAULT 1) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    IF level = 4 THEN
        EXECUTE statement;
    ELSE
        PERFORM run_sql_once(scope, operation, request_key, '1', format('SELECT t.nested(%L, %s)', statement, level + 1))
           FROM t.identity WHERE n = level;
    END IF;
    RETURN level - 1;
END $$;
CREATE VIEW t.responses AS SELECT array_agg(response ORDER BY n) FROM t.identity NATURAL JOIN idempotency_record;
SELECT FROM t.nested($$SELECT run_sql_once('b', 'b:v1', 'b', '1', 'SELECT 4')$$);
TABLE t.responses;
:clear;
SELECT FROM t.nested($$SELECT reserve_request('b', 'b:v1', 'b', '1'); SELECT complete_request('b', 'b:v1', 'b', '4')$$);
TABLE t.responses;
:clear;
-- A transient status frees only the innermost key.
SELECT FROM t.nested($$SELECT run_sql_once('b', 'b:v1', 'b', '1', 'SELECT 4', http_status => 503)$$);
TABLE t.responses;

-- A debit's response is stored again if the balance is not the predicted one, here because of a bonus.
INSERT INTO account VALUES (1, 100), (2, 200);
CREATE FUNCTION t.bonus() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.balance := NEW.balance + 1; RETURN NEW; END';
CREATE TRIGGER bonus BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION t.bonus();
SELECT debit_once(1, 'b', 10), debit_once(2, 'a', 10), debit_once(2, 'b', 10);
SELECT account_id, request_key, response FROM request_result ORDER BY 1, 2;
