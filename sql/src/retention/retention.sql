-- Retention of records, tombstones, and erasure on request. idempotency_fate() has the rule for finished records.

-- The SQL edition has its own version.
CREATE TABLE @extschema@.idempotency_late_transaction (
    transaction_id xid NOT NULL,
    seen_at timestamptz,
    last_transaction_id xid,
    -- A default, so that sessions with the library of an earlier version fill the column too.
    started_at timestamptz DEFAULT transaction_timestamp(),
    ignores_range bool
);
-- The table has no primary key, because transaction IDs are reused, but a publication FOR ALL TABLES needs a replica
-- identity.
ALTER TABLE @extschema@.idempotency_late_transaction REPLICA IDENTITY FULL;
CREATE INDEX idempotency_late_transaction_transaction_id_idx ON @extschema@.idempotency_late_transaction
  USING hash (transaction_id);
CREATE INDEX idempotency_late_transaction_range_idx ON @extschema@.idempotency_late_transaction USING gist (
    int8range(transaction_id::text::int8, last_transaction_id::text::int8, '[]'))
 WHERE last_transaction_id IS NOT NULL;
-- LEAST keeps the range valid if the clock was set back.
CREATE INDEX idempotency_late_transaction_period_idx ON @extschema@.idempotency_late_transaction USING gist (
    tstzrange(LEAST(started_at, seen_at), seen_at))
 WHERE started_at IS NOT NULL;
CREATE TRIGGER idempotency_late_transaction_replicated
    BEFORE INSERT OR UPDATE OR DELETE ON @extschema@.idempotency_late_transaction
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_keep_local();
ALTER TABLE @extschema@.idempotency_late_transaction ENABLE REPLICA TRIGGER idempotency_late_transaction_replicated;

-- This table is not dumped, because restored records get new transaction IDs.
COMMENT ON TABLE @extschema@.idempotency_late_transaction IS
    'Transactions that committed more than a second after they had written a record, or were prepared: the retention '
    'of their records counts from when these became visible';
COMMENT ON COLUMN @extschema@.idempotency_late_transaction.transaction_id IS
    'Transaction ID, as in xmin of the records, or the first of a range';
COMMENT ON COLUMN @extschema@.idempotency_late_transaction.seen_at IS
    'Time at which the records became visible; NULL for a prepared transaction until a purge finds it committed';
COMMENT ON COLUMN @extschema@.idempotency_late_transaction.last_transaction_id IS
    'Last transaction ID of a range: subtransactions, or transactions that a purge has merged; NULL for a single one';
COMMENT ON COLUMN @extschema@.idempotency_late_transaction.started_at IS
    'Time at which the transaction, or the earliest of a range, started; NULL if it was recorded before version 0.5.0';
COMMENT ON COLUMN @extschema@.idempotency_late_transaction.ignores_range IS
    'True if a purge has merged periods into this row; its range of IDs then serves only the libraries before 0.5.0';
COMMENT ON INDEX @extschema@.idempotency_late_transaction_transaction_id_idx IS
    'Used to look up the transaction that has written a record';
COMMENT ON INDEX @extschema@.idempotency_late_transaction_range_idx IS 'Used for the same look-up in ranges';
COMMENT ON INDEX @extschema@.idempotency_late_transaction_period_idx IS
    'Used to look up the transactions that were running when a record was written';
COMMENT ON TRIGGER idempotency_late_transaction_replicated ON @extschema@.idempotency_late_transaction IS
    'Skips replicated rows: transaction IDs are those of this server';

-- An abandoned key leaves a tombstone even without a tombstone retention, because abandon_request() has promised to
-- reject it. The verdict abandoned makes no such promise, so the purge deletes those records instead. It recognizes
-- them by the note of the event abandoned, which only reconcile_attempt() writes.
--
-- This function has no SET clause, so that the planner can inline it.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_fate(
    state text,
    completed_at timestamptz,
    expired_before timestamptz,
    forgotten_before timestamptz
) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
    -- A NULL time retains the record: either the record is not finished, or its operation has no retention.
    SELECT CASE WHEN state <> ALL (ARRAY['completed', 'refused', 'abandoned', 'gone']) THEN NULL
                WHEN completed_at < forgotten_before THEN 'deleted'
                WHEN state = 'gone' THEN NULL
                WHEN completed_at < expired_before
                THEN CASE WHEN state = 'abandoned' OR forgotten_before IS NOT NULL THEN 'gone' ELSE 'deleted' END
           END;
END;
COMMENT ON FUNCTION @extschema@.idempotency_fate(text, timestamptz, timestamptz, timestamptz) IS
    'Internal: what a purge does with a record: deleted; gone, which leaves a tombstone; NULL, nothing';

-- This function has no SET clause, so that the planner can inline it.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_before(retention interval, more interval DEFAULT '0') RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL SAFE
BEGIN ATOMIC
    -- Compute in seconds, so that the length of a day or month depends neither on the date nor on the time zone. A
    -- retention that is not positive or exceeds the range of timestamptz counts as infinite.
    -- That range begins in 4713 BC, a little more than 2e11 seconds ago.
    SELECT CASE WHEN retention IS NULL OR more IS NULL THEN NULL
                WHEN date_part('epoch', retention) <= 0 OR date_part('epoch', more) < 0
                  OR date_part('epoch', retention) + date_part('epoch', more) >= 2e11 THEN '-infinity'
                ELSE clock_timestamp() - make_interval(secs => date_part('epoch', retention) + date_part('epoch', more))
           END;
END;
COMMENT ON FUNCTION @extschema@.idempotency_before(interval, interval) IS
    'Internal: current time less one or two retentions; NULL if one of them is NULL';

-- Both editions.
CREATE FUNCTION @extschema@.idempotency_expiry(
    OUT operation text,
    OUT expired_before timestamptz,
    OUT forgotten_before timestamptz
) RETURNS SETOF record
LANGUAGE sql VOLATILE PARALLEL SAFE ROWS 10
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT c.operation, @extschema@.idempotency_before(c.retention, '0'::interval),
           @extschema@.idempotency_before(c.retention, c.tombstone_retention)
      FROM @extschema@.operation_contract AS c
     WHERE c.retention IS NOT NULL
       AND @extschema@.idempotency_are_positive(c.retention, c.tombstone_retention, c.retry_window, c.lease);
END;
COMMENT ON FUNCTION @extschema@.idempotency_expiry() IS
    'Internal: for each operation with a retention, the times that idempotency_fate() compares records with';

-- Both editions.
CREATE FUNCTION @extschema@.idempotency_is_expired(
    operation text,
    state text,
    completed_at timestamptz
) RETURNS bool
LANGUAGE sql VOLATILE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT EXISTS (SELECT FROM @extschema@.idempotency_expiry() AS e
                    WHERE e.operation = idempotency_is_expired.operation
                      AND @extschema@.idempotency_fate(idempotency_is_expired.state,
                                                       idempotency_is_expired.completed_at,
                                                       e.expired_before, e.forgotten_before) IS NOT NULL);
END;
COMMENT ON FUNCTION @extschema@.idempotency_is_expired(text, text, timestamptz) IS
    'Internal: whether a purge would delete a record now, or leave a tombstone of it';

-- The tables of built-in operations have no state column, so the next three functions derive the state as src/record
-- does. They have no SET clause, so that the planner can inline them.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_debit_state(request jsonb, response jsonb) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
    SELECT CASE WHEN request <> 'null'
                THEN CASE WHEN response = 'null' THEN 'pending' ELSE 'completed' END
                WHEN response = 'null' THEN 'abandoned' ELSE 'gone' END;
END;
COMMENT ON FUNCTION @extschema@.idempotency_debit_state(jsonb, jsonb) IS
    'Internal: state of a record in request_result';

-- Both editions.
CREATE FUNCTION @extschema@.idempotency_credit_state(amount int8) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
    SELECT CASE WHEN amount = 0 THEN 'gone' ELSE 'completed' END;
END;
COMMENT ON FUNCTION @extschema@.idempotency_credit_state(int8) IS
    'Internal: state of a record in processed_message';

-- Both editions.
CREATE FUNCTION @extschema@.idempotency_acceptance_state(message jsonb, comparison jsonb) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
    SELECT CASE WHEN comparison IS NULL OR comparison <> 'null' THEN 'completed'
                WHEN message IS NULL THEN 'abandoned' ELSE 'gone' END;
END;
COMMENT ON FUNCTION @extschema@.idempotency_acceptance_state(jsonb, jsonb) IS
    'Internal: state of a record in accepted_message';

-- SQL fragments from which purging and erasure build their statements for each table. In the fragments, r is the
-- record, t is the contract of its operation, and {schema} is the extension's schema. $1 to $4 are the scope, account,
-- operation and request key to erase. Erasure applies the assignments in erase, or those in mark_gone if erase is NULL.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_record_tables(
    OUT table_name text,
    OUT built_in text,
    OUT is_of_operation text,
    OUT state text,
    OUT completed_at text,
    OUT mark_gone text,
    OUT is_of_scope text,
    OUT is_request text,
    OUT erase text,
    OUT is_erased text
) RETURNS SETOF record
LANGUAGE sql IMMUTABLE PARALLEL SAFE ROWS 4
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    VALUES (
        'request_result', 'debit:v1', 'r.operation OPERATOR(pg_catalog.=) t.operation',
        '{schema}.idempotency_debit_state(r.request, r.response)',
        'created_at',
        $$request = 'null', response = '"gone"'$$,
        'r.account_id OPERATOR(pg_catalog.=) $2',
        'r.account_id OPERATOR(pg_catalog.=) $2 AND r.operation OPERATOR(pg_catalog.=) $3 AND r.request_key '
        'OPERATOR(pg_catalog.=) $4',
        NULL, 'false'
    ), (
        'processed_message', 'consume:v1', 'true',
        '{schema}.idempotency_credit_state(r.amount)',
        'processed_at',
        'amount = 0, message = NULL',
        '(r.subscriber OPERATOR(pg_catalog.=) $1 OR r.account_id OPERATOR(pg_catalog.=) $2)',
        'r.subscriber OPERATOR(pg_catalog.=) $1 AND r.message_id OPERATOR(pg_catalog.=) $4::pg_catalog.uuid',
        -- An erased row looks like one that the application inserted with only the account, so a redelivery changes
        -- nothing.
        'amount = NULL, message = NULL', 'r.amount IS NULL'
    ), (
        'accepted_message', 'accept:v1', 'true',
        '{schema}.idempotency_acceptance_state(r.message, r.comparison)',
        'accepted_at',
        $$message = 'null', comparison = 'null'$$,
        'r.subscriber OPERATOR(pg_catalog.=) $1',
        'r.subscriber OPERATOR(pg_catalog.=) $1 AND r.message_id OPERATOR(pg_catalog.=) $4',
        -- An erased message is stored as with keep_request = nothing, so a redelivery is not compared.
        $$message = NULL, comparison = '{"version": 1, "nothing": true}'$$,
        $$(r.message IS NULL AND (r.comparison IS NULL OR r.comparison OPERATOR(pg_catalog.?) 'nothing'))$$
    ), (
        'idempotency_record', NULL, 'r.operation OPERATOR(pg_catalog.=) t.operation',
        'r.state',
        'completed_at',
        $$state = 'gone', request = NULL, response = NULL, http_status = NULL, sqlstate = NULL, message = NULL,
          detail = NULL, hint = NULL, comparison = NULL, attempt = NULL, token = NULL, recovery_point = NULL,
          recovery_data = NULL, provider_key = NULL$$,
        'r.scope OPERATOR(pg_catalog.=) $1',
        'r.scope OPERATOR(pg_catalog.=) $1 AND r.operation OPERATOR(pg_catalog.=) $3 AND r.request_key '
        'OPERATOR(pg_catalog.=) $4',
        NULL, 'false'
    );
END;
COMMENT ON FUNCTION @extschema@.idempotency_record_tables() IS
    'Internal: tables that hold records, and the SQL by which they are purged and erased';

-- Both editions.
CREATE FUNCTION @extschema@.idempotency_forget_rows(
    scope text,
    account_id int8,
    operation text DEFAULT NULL,
    request_key text DEFAULT NULL
) RETURNS int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
-- Citus sends timestamps to workers as text in the session's DateStyle, so use an unambiguous format.
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e
         WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    records record;
    which pg_catalog.text;
    forgotten pg_catalog.int8 := 0;
    changed pg_catalog.int8;
    is_open pg_catalog.bool;
BEGIN
    FOR records IN EXECUTE pg_catalog.format($$
        SELECT t.* FROM %1$s.idempotency_record_tables() AS t
         WHERE $1 IS NULL
            OR t.built_in IS NOT DISTINCT FROM (SELECT o FROM %1$s.idempotency_built_in_operations() AS o
                                                 WHERE o OPERATOR(pg_catalog.=) $1)
        $$, schema) USING operation
    LOOP
        records.state := pg_catalog.replace(records.state, '{schema}', schema);
        which := CASE WHEN operation IS NULL THEN records.is_of_scope ELSE records.is_request END;
        -- The tombstone's retention begins now. An abandoned key is erased too if it still holds the data of an
        -- attempt.
        EXECUTE pg_catalog.format($$
            UPDATE %1$s.%2$I AS r SET %3$s, %4$I = $5
             WHERE %5$s AND (%7$s OPERATOR(pg_catalog.=) ANY ('{completed,refused}') AND NOT %6$s%8$s)
            $$, schema, records.table_name, COALESCE(records.erase, records.mark_gone), records.completed_at, which,
                records.is_erased, records.state,
            CASE WHEN records.built_in IS NULL
                 THEN $$ OR r.state OPERATOR(pg_catalog.=) 'abandoned'
                   AND pg_catalog.num_nonnulls(r.request, r.comparison, r.attempt) OPERATOR(pg_catalog.>) 0$$ END)
          USING scope, account_id, operation, request_key, pg_catalog.clock_timestamp();
        GET DIAGNOSTICS changed = ROW_COUNT;
        forgotten := forgotten + changed;
        IF records.built_in IS NULL THEN
            -- Also erase the attempts that abandon_request() could cancel: they have no checkpoint, and every worker
            -- has called release_attempt(). The attempt number also counts the runs, in case the history was truncated.
            EXECUTE format($$
                UPDATE %1$s.idempotency_record AS r SET %3$s, lease_until = NULL, completed_at = $5
                 WHERE %2$s AND r.state = 'pending' AND r.lease_until = '-infinity' AND r.recovery_point IS NULL
                   AND (SELECT count(*) FILTER (WHERE h.event = 'released')
                               >= GREATEST(r.attempt, count(*) FILTER (WHERE h.event IN ('begun', 'taken_over')))
                          FROM %1$s.idempotency_attempt_history AS h
                         WHERE h.scope = $1 AND h.operation = r.operation AND h.request_key = r.request_key)
                $$, schema, which, records.mark_gone)
              USING scope, account_id, operation, request_key, clock_timestamp();
            GET DIAGNOSTICS changed = ROW_COUNT;
            forgotten := forgotten + changed;
            -- The record's condition also works on the history table, whose key columns have the same names.
            EXECUTE pg_catalog.format($$
                DELETE FROM %1$s.idempotency_attempt_history AS r
                 WHERE %2$s AND EXISTS (SELECT FROM %1$s.idempotency_record AS k
                                         WHERE k.scope OPERATOR(pg_catalog.=) r.scope
                                           AND k.operation OPERATOR(pg_catalog.=) r.operation
                                           AND k.request_key OPERATOR(pg_catalog.=) r.request_key
                                           AND k.state OPERATOR(pg_catalog.=) 'gone')
                $$, schema, which) USING scope, account_id, operation, request_key;
        END IF;
        -- A table that was rewritten after the transaction's snapshot appears empty, so nothing was erased. pg_class is
        -- read with that snapshot, whereas pg_relation_filenode() is current; the statements above hold the locks.
        IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') AND EXISTS (
            SELECT FROM unnest(ARRAY[records.table_name, 'idempotency_attempt_history']) AS t (name)
                   CROSS JOIN to_regclass(format('%s.%I', schema, t.name)) AS root
                   LEFT JOIN LATERAL pg_partition_tree(root) AS p ON p.isleaf
                   LEFT JOIN pg_class AS c ON c.oid = COALESCE(p.relid, root)
             WHERE (t.name = records.table_name OR records.built_in IS NULL)
               AND NULLIF(c.relfilenode, 0) IS DISTINCT FROM pg_relation_filenode(COALESCE(p.relid, root)))
        THEN
            RAISE serialization_failure USING
                MESSAGE = 'could not erase records, because their table was rewritten during this transaction',
                HINT = 'Retry the transaction.';
        END IF;
        EXECUTE pg_catalog.format($$
            SELECT EXISTS (SELECT 1 FROM %1$s.%2$I AS r
                            WHERE %3$s AND %4$s OPERATOR(pg_catalog.<>) ALL ('{completed,refused,abandoned,gone}'))
            $$, schema, records.table_name, which, records.state)
           INTO is_open USING scope, account_id, operation, request_key;
        IF is_open THEN
            EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
              USING CASE WHEN operation IS NULL THEN '01000' ELSE '55000' END,
                    CASE WHEN operation IS NULL THEN 'requests that are not finished were not erased'
                         ELSE 'request is not finished' END,
                    'Finish the request, then retry. For an attempt, ask the provider for the outcome, and use '
                    'reconcile_attempt() with verdict completed or refused.',
                    'idempotency_wrong_state';
        END IF;
    END LOOP;
    RETURN forgotten;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_forget_rows(text, int8, text, text) IS
    'Internal: erases requests and responses, for forget_request() and forget_scope()';

CREATE FUNCTION @extschema@.forget_scope(scope text) RETURNS int8
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_forget_scope_0_1';
COMMENT ON FUNCTION @extschema@.forget_scope(text) IS
    'Erases the stored requests and responses of a scope, such as an account, a tenant or a subscriber, and returns '
    'their number. Duplicates are recognized for as long as after forget_request(). Errors: 22023 invalid argument, '
    '40001 table rewritten, 42501 scope not granted';

CREATE FUNCTION @extschema@.forget_request(
    scope text,
    operation text,
    request_key text
) RETURNS bool
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_forget_request_0_1';
COMMENT ON FUNCTION @extschema@.forget_request(text, text, text) IS
    'Erases a stored request and its response, and returns whether there was one. A request leaves a tombstone, which '
    'rejects retries until any tombstone_retention has passed. A message''s retention starts again; after its purge, '
    'a redelivery is applied again. Errors: 22023 invalid argument, 40001 table rewritten, 42501 '
    'scope not granted, 55000 not finished';
