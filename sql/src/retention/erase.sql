-- Erasure of stored requests and responses on demand, before their retention has passed.
--
-- Erasing a request turns its record into a tombstone. Erasing a message only removes its content.

-- Erases stored requests and responses, and returns the number of erased records. The keys stay, so that a retry is
-- still recognized. forget_scope() passes only a scope, and forget_request() also an operation and a key. account_id is
-- the scope as an account number, if it is one. For each record table that can hold such records, the function:
--
-- 1. erases the finished records;
-- 2. in idempotency_record, also erases the stalled attempts that need no verdict, and the history of erased attempts;
-- 3. fails if the table was rewritten after the transaction's snapshot, because that hides its records;
-- 4. reports any unfinished record that is left: as an error, or for a scope's running requests as a warning.
--
-- The statements are built from the fragments of idempotency_record_tables(), in which $1 to $4 are this function's
-- arguments. $5 is the current time. Only idempotency_record has attempts, so step 3 also checks the history only for
-- that table.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_forget_rows(
    scope text,
    account_id int8,
    operation text DEFAULT NULL,
    request_key text DEFAULT NULL
) RETURNS int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    records record;
    has_attempts pg_catalog.bool;
    -- Parts of the statements. The last three are expressions on a record r.
    target pg_catalog.text;
    record_state pg_catalog.text;
    is_selected pg_catalog.text;
    is_erasable pg_catalog.text;
    -- The operations that have "reconcile": false.
    unreconciled pg_catalog.text[];
    forgotten pg_catalog.int8 := 0;
    changed pg_catalog.int8;
    -- NULL if no record is unfinished.
    has_stalled pg_catalog.bool;
BEGIN
    -- A scope can have records in every table. A request is in the table of its built-in operation or, if the
    -- operation is not built in, in idempotency_record, whose built_in is NULL.
    FOR records IN EXECUTE format($$
        SELECT t.* FROM %1$s.idempotency_record_tables() AS t
         WHERE $1 IS NULL
            OR t.built_in IS NOT DISTINCT FROM (SELECT o FROM %1$s.idempotency_built_in_operations() AS o WHERE o = $1)
        $$, schema) USING operation
    LOOP
        has_attempts := records.built_in IS NULL;
        target := format('%s.%I', schema, records.table_name);
        record_state := replace(records.state, '{schema}', schema);
        is_selected := CASE WHEN operation IS NULL THEN records.is_of_scope ELSE records.is_request END;
        is_erasable := format($$%s = ANY ('{completed,refused}') AND NOT %s$$, record_state, records.is_erased);
        IF has_attempts THEN
            -- An abandoned key is erased too if it still holds the data of an attempt.
            is_erasable := is_erasable
                || $$ OR r.state = 'abandoned' AND num_nonnulls(r.request, r.comparison, r.attempt) > 0$$;
        END IF;

        -- Step 1. The completion time is reset, so that the erased record's retention begins now.
        EXECUTE format('UPDATE %s AS r SET %s, %I = $5 WHERE %s AND (%s)',
                       target, COALESCE(records.erase, records.mark_gone), records.completed_at,
                       is_selected, is_erasable)
          USING scope, account_id, operation, request_key, clock_timestamp();
        GET DIAGNOSTICS changed = ROW_COUNT;
        forgotten := forgotten + changed;

        IF has_attempts THEN
            -- Step 2. An attempt needs no verdict if its operation is never reconciled, or if it never called the
            -- provider. Such an attempt is released, which the lease -infinity marks, has no checkpoint, and every run
            -- has ended with release_attempt(). The attempt number also counts the runs, in case the history was
            -- truncated.
            EXECUTE format('SELECT array_agg(operation) FROM %s.operation_contract WHERE NOT reconcile', schema)
               INTO unreconciled;
            EXECUTE format($$
                UPDATE %s AS r SET %s, lease_until = NULL, completed_at = $5
                 WHERE %s AND (
                       r.operation = ANY ($6) AND r.attempt IS NOT NULL
                       AND (r.state = 'unknown' OR r.state = 'pending' AND r.lease_until <= $5)
                    OR r.state = 'pending' AND r.lease_until = '-infinity' AND r.recovery_point IS NULL
                       AND (SELECT count(*) FILTER (WHERE h.event = 'released')
                                   >= GREATEST(r.attempt, count(*) FILTER (WHERE h.event IN ('begun', 'taken_over')))
                              FROM %s.idempotency_attempt_history AS h
                             WHERE h.scope = $1 AND h.operation = r.operation AND h.request_key = r.request_key))
                $$, target, records.mark_gone, is_selected, schema)
              USING scope, account_id, operation, request_key, clock_timestamp(), unreconciled;
            GET DIAGNOSTICS changed = ROW_COUNT;
            forgotten := forgotten + changed;
            -- is_selected also works on the history table, whose key columns have the same names.
            EXECUTE format($$
                DELETE FROM %s.idempotency_attempt_history AS r
                 WHERE %s AND EXISTS (SELECT FROM %s AS k
                                       WHERE k.scope = r.scope AND k.operation = r.operation
                                         AND k.request_key = r.request_key AND k.state = 'gone')
                $$, schema, is_selected, target) USING scope, account_id, operation, request_key;
        END IF;

        -- Step 3. A rewrite gives a table or partition a new file. pg_class shows the file as of the transaction's
        -- snapshot, and pg_relation_filenode() the current one, which the locks of the statements above keep stable.
        -- A partitioned table has no file: its relfilenode is 0.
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

        -- Step 4. A running request may be the caller itself, as in a route that deletes its user, which could never
        -- finish if this call failed. It is a reservation of this transaction, or an attempt with a valid lease.
        EXECUTE format($$
            SELECT bool_or(%s) FROM %s AS r WHERE %s AND %s <> ALL ('{completed,refused,abandoned,gone}')
            $$, CASE WHEN has_attempts
                     THEN $$(r.state = 'pending' AND (r.attempt IS NULL OR r.lease_until > $5)) IS NOT TRUE$$
                     ELSE 'false' END, target, is_selected, record_state)
           INTO has_stalled USING scope, account_id, operation, request_key, clock_timestamp();
        IF has_stalled IS NOT NULL THEN
            EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
              USING CASE WHEN operation IS NULL AND NOT has_stalled THEN '01000' ELSE '55000' END,
                    CASE WHEN operation IS NOT NULL THEN 'request is not finished'
                         WHEN has_stalled THEN 'the scope has attempts that are not finished'
                         ELSE 'requests that are not finished were not erased' END,
                    concat(CASE WHEN operation IS NULL THEN 'The view idempotency_keys lists them. ' END,
                           'Finish the request, then retry. For an attempt, ask the provider for the outcome, and use '
                           'reconcile_attempt() with verdict completed or refused.'),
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
    '40001 table rewritten, 42501 scope not granted, 55000 an attempt needs a verdict';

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
