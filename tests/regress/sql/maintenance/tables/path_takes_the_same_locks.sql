-- Above READ COMMITTED, a call by direct access ends with the same locks as with SQL. At SERIALIZABLE, that includes
-- the predicate locks, which record what the call has read.
\i tests/regress/helpers/start.psql
CREATE TABLE t.call AS SELECT * FROM (VALUES
    ('debit', $$debit_once(1, $1, 5)$$),
    ('credit', $$consume_once('s', md5($1)::uuid, 1, 5)$$),
    ('message', $$accept_message('s', $1)$$),
    ('batch', $$accept_messages('s', ARRAY[$1 || 1, $1 || 2])$$),
    ('request', $$run_sql_once('s', 'test:v1', $1, '1', 'SELECT 1')$$),
    ('reservation', $$reserve_request('s', 'other:v1', $1, '1') AS r,
                      LATERAL (SELECT complete_request('1') WHERE r.state = 'acquired') AS c (completed)
                WHERE c.completed::text <> ''$$),
    ('abandoned debit', $$abandon_request('1', 'debit:v1', 'abandoned ' || $1)$$),
    ('attempt', $$begin_attempt('s', 'charge:v1', $1, '1')$$),
    ('lookup', $$find_request('1', 'debit:v1', $1)$$)) AS v (name, call);

-- The strongest lock on each table, whether its index is locked, and the predicate locks of each granularity.
CREATE VIEW t.held AS
    SELECT DISTINCT ON (c.relname, l.mode = 'SIReadLock', l.locktype) c.relname,
           CASE WHEN l.mode = 'SIReadLock' THEN 'predicate on ' || l.locktype
                WHEN c.relkind = 'i' THEN 'locked' ELSE l.mode END AS lock
      FROM pg_locks AS l JOIN pg_class AS c ON c.oid = l.relation
     WHERE l.virtualtransaction IN (SELECT virtualxid FROM pg_locks WHERE pid = pg_backend_pid())
       AND c.relname ~ '^(account|request_result|(processed|accepted)_message|idempotency_(record|attempt_history))'
     ORDER BY c.relname, l.mode = 'SIReadLock', l.locktype,
           array_position('{RowExclusiveLock,RowShareLock,AccessShareLock}', l.mode);
CREATE TABLE t.seen (level text, access text, name text, key text, relname name, lock text);

-- Makes each call with a used key and with a new one, each in its own transaction.
CREATE PROCEDURE t.collect(access text) LANGUAGE plpgsql AS $$
DECLARE
    c t.call;
    key text;
BEGIN
    PERFORM set_config('idempotency.table_access', access, false);
    TRUNCATE account, request_result, processed_message, accepted_message, idempotency_record,
        idempotency_attempt_history;
    INSERT INTO account VALUES (1, 1000);
    COMMIT;
    -- These calls also plan the statements, because planning locks indexes.
    FOR c IN TABLE t.call LOOP
        EXECUTE 'SELECT FROM ' || c.call USING 'used';
    END LOOP;
    FOREACH key IN ARRAY '{used,new}'::text[] LOOP
        FOR c IN TABLE t.call LOOP
            COMMIT;
            EXECUTE 'SELECT FROM ' || c.call USING key;
            ASSERT access = 'auto' OR idempotency_last_table_access() = 'spi', 'the setting was ignored';
            INSERT INTO t.seen SELECT current_setting('transaction_isolation'), access, c.name, key, * FROM t.held;
        END LOOP;
    END LOOP;
END $$;
SET plan_cache_mode = force_generic_plan;
SET default_transaction_isolation = 'repeatable read';
CALL t.collect('auto');
CALL t.collect('spi');
SET default_transaction_isolation = serializable;
CALL t.collect('auto');
CALL t.collect('spi');

-- Every lock was seen on both access paths.
SELECT level, name, key, relname, lock, min(access) AS only_with
  FROM t.seen GROUP BY 1, 2, 3, 4, 5 HAVING count(DISTINCT access) < 2 ORDER BY 1, 2, 3, 4, 5;
-- For example, these are the locks of a first debit.
SELECT relname, lock FROM t.seen
 WHERE (level, access, name, key) = ('serializable', 'auto', 'debit', 'new') ORDER BY 1, 2;
