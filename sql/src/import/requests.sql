-- Imports requests from an application's existing key table, for the table owner. source.sql explains the user's query
-- and conflicts, and request_batches.sql the batches.

-- Does the work of import_requests(), which the user calls until it returns 0. So written may be 0 only if no key is
-- left to import, even if running transactions hold some of the keys. The outer loop therefore makes up to two passes:
-- 1. With row_limit = max_rows, read that many rows whose keys are not held, and insert each batch without waiting.
-- 2. If that inserted nothing, read all remaining rows, with row_limit NULL. idempotency_import_batch() now waits for
--    one held key, and replaces b with the rows that are still held. The innermost loop repeats that until a record is
--    written or the batch is empty. The pass stops at the first batch that writes a record.
--
-- query is the result of idempotency_import_source(). conflicts is always 0, because a conflict raises an error.
CREATE FUNCTION @extschema@.idempotency_write_requests(
    operation text,
    query text,
    max_rows int4,
    query_path text,
    OUT conflicts int8,
    OUT written int8
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text :=
        (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    row_limit int4;
    b record;
BEGIN
    conflicts := 0;
    written := 0;
    -- The first pass skips held keys. If it inserts nothing, the second reads all remaining keys and waits for them,
    -- so that a result of 0 means that every key has a record.
    FOREACH row_limit IN ARRAY ARRAY[max_rows, NULL] LOOP
        FOR b IN EXECUTE format('SELECT * FROM %s.idempotency_import_batches($1, $2, $3, $4, $5)', schema)
                 USING operation, query, query_path, row_limit, max_rows LOOP
            LOOP
                EXECUTE format('SELECT * FROM %s.idempotency_import_batch($1, $2, $3, $4, $5, $6, $7, $8, $9)', schema)
                    INTO b
                  USING operation, row_limit IS NULL, b.scopes, b.keys, b.requests, b.comparisons, b.responses,
                      b.statuses, b.times;
                written := written + b.written;
                EXIT WHEN row_limit IS NOT NULL OR written > 0 OR b.keys IS NULL;
            END LOOP;
            EXIT WHEN row_limit IS NULL AND written > 0;
        END LOOP;
        EXIT WHEN written > 0;
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_write_requests(text, text, int4, text) IS
    'Internal: inserts up to max_rows records of an import source, for import_requests(). Conflicts raise an error';

-- Raises an error unless the caller is the table owner, the operation can be imported, and the user's query returns six
-- columns that can be cast to the listed types. That last check reads at most max_rows rows.
CREATE FUNCTION @extschema@.idempotency_require_import(
    operation text,
    query text,
    query_path text,
    max_rows int4
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, 'query must not be null'::text,
               'Pass a value for every argument.'::text, 'idempotency_invalid_argument'::text)
     WHERE query IS NULL;
    -- Validate the operation by checking a dummy request that is otherwise valid.
    SELECT @extschema@.idempotency_raise('22023'::text, i.conflict,
               'Pass the name of your operation, as in place-order:v1.'::text, 'idempotency_invalid_argument'::text)
      FROM @extschema@.idempotency_imported('-'::text, operation, '-'::text, NULL::jsonb, '0'::jsonb, 200) AS i
     WHERE i.conflict IS NOT NULL;
    SELECT @extschema@.idempotency_require_columns(query, query_path,
               ARRAY['scope::pg_catalog.text', 'request_key::pg_catalog.text', 'request::pg_catalog.jsonb',
                     'response::pg_catalog.jsonb', 'http_status::pg_catalog.int4',
                     'created_at::pg_catalog.timestamptz'], max_rows);
END;
COMMENT ON FUNCTION @extschema@.idempotency_require_import(text, text, text, int4) IS
    'Internal: validates the arguments of import_requests() and find_request_import_conflicts()';

-- Every request import starts here. Checks the arguments without reading a row, and returns the wrapped query.
CREATE FUNCTION @extschema@.idempotency_request_import_source(operation text, query text, query_path text) RETURNS text
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_import(operation, query, query_path, 0);
    SELECT @extschema@.idempotency_import_source(query, query_path,
        '{scope,request_key,request,response,http_status,created_at}'::text[],
        '{text,text,jsonb,jsonb,int4,timestamptz}'::text[]);
END;
COMMENT ON FUNCTION @extschema@.idempotency_request_import_source(text, text, text) IS
    'Internal: validates the arguments of a request import and returns its source query';

-- Lists the rows that import_requests() would reject or skip, so that the owner can correct them first. Keys that
-- already have a record are not checked.
CREATE FUNCTION @extschema@.find_request_import_conflicts(
    operation text,
    query text,
    query_path text DEFAULT current_setting('search_path')
) RETURNS TABLE (
    scope text,
    request_key text,
    conflict text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT r.scope, r.request_key, r.conflict
      FROM @extschema@.idempotency_read_requests(operation,
          @extschema@.idempotency_request_import_source(operation, query, query_path), query_path, NULL::int4) AS r
     WHERE r.conflict IS NOT NULL
     ORDER BY r.scope COLLATE "C", r.request_key COLLATE "C", r.conflict COLLATE "C";
END;
COMMENT ON FUNCTION @extschema@.find_request_import_conflicts(text, text, text) IS
    'Lists the requests that import_requests() would reject, and those without a response, which it skips; writes '
    'nothing. Errors: those of the query, 22023 invalid argument, 42501 not the owner';

-- Imports up to max_rows requests in the caller's transaction, and returns their number. The owner repeats the call
-- until it returns 0.
CREATE FUNCTION @extschema@.import_requests(
    operation text,
    query text,
    max_rows int4 DEFAULT 10000,
    query_path text DEFAULT current_setting('search_path')
) RETURNS int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE COST 1000
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('22023'::text, 'max_rows must be at least 1'::text,
                                         'Pass the number of records to import per call, such as 10000.'::text,
                                         'idempotency_invalid_argument'::text)
     WHERE COALESCE(max_rows, 0) < 1;
    SELECT w.written
      FROM @extschema@.idempotency_write_requests(operation,
          @extschema@.idempotency_request_import_source(operation, query, query_path), max_rows, query_path) AS w;
END;
COMMENT ON FUNCTION @extschema@.import_requests(text, text, int4, text) IS
    'Imports completed requests from a query that returns scope, request key, request, response, HTTP status and '
    'time. Imports at most max_rows that have no record yet and returns their number; 0 means that none remain. Waits '
    'if only held keys remain. Errors: 22023 invalid argument, or conflicts, 42501 not the owner, 55P03 key held by '
    'another transaction';

-- import_all_requests() cannot commit inside a transaction block, and should then fail with a helpful error. It cannot
-- simply catch the server's error: inside an exception block, COMMIT always fails with the same SQLSTATE. Only the
-- message shows whether the exception block is the sole obstacle, and messages are translated.
--
-- So the procedure passes the message that it got as commit_error. A function can never commit, so the COMMIT here
-- yields the message for "cannot commit at all" in the session's language. If the two are equal, the procedure cannot
-- commit either.
--
-- DETAIL must keep the frozen wording of idempotency_raise().
CREATE FUNCTION @extschema@.idempotency_import_require_commit(commit_error text) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    COMMIT;
EXCEPTION WHEN invalid_transaction_termination THEN
    IF commit_error = SQLERRM THEN
        RAISE invalid_transaction_termination USING
            MESSAGE = 'import_all_requests() cannot run inside a transaction block',
            CONSTRAINT = 'idempotency_in_transaction', DETAIL = 'Reason: idempotency_in_transaction.',
            HINT = 'The procedure commits after each batch. Call it outside a transaction block, or call '
                   'import_requests() in your transaction.';
    END IF;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_require_commit(text) IS
    'Internal: raises an error if import_all_requests() cannot commit';

-- Imports all rows of the user's query while the application keeps running. It commits after each batch, so that the
-- imported keys are not locked for long. A held key is postponed: the variable held carries such rows from batch to
-- batch, and held.written is the number of records that the last insert created.
-- 1. Check batch_size, and check with a trial COMMIT that the caller is not inside a transaction block.
-- 2. Start a transaction at READ COMMITTED, a level that COMMIT AND CHAIN keeps. Validate and wrap the query.
-- 3. Read the query once, into batches. remaining counts the rows of the batches that are still to come.
-- 4. Insert each batch together with the held rows, without waiting (the argument false), and commit.
-- 5. After the last batch, or if more rows are held than the batch had, wait for held keys (the argument true), with a
--    commit after each call.
CREATE PROCEDURE @extschema@.import_all_requests(
    operation text,
    query text,
    batch_size int4 DEFAULT 10000,
    query_path text DEFAULT current_setting('search_path'),
    INOUT imported int8 DEFAULT NULL
)
LANGUAGE plpgsql
AS $procedure$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e
         WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    import_batch CONSTANT pg_catalog.text :=
        pg_catalog.format('SELECT * FROM %s.idempotency_import_batch($1, $2, $3, $4, $5, $6, $7, $8, $9)', schema);
    b pg_catalog.record;
    held pg_catalog.record;
    remaining pg_catalog.int8;
BEGIN
    IF COALESCE(batch_size, 0) OPERATOR(pg_catalog.<) 1 THEN
        EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
          USING '22023', 'batch_size must be at least 1',
              'Pass the number of records to import per transaction, such as 10000.', 'idempotency_invalid_argument';
    END IF;
    BEGIN
        COMMIT;
    EXCEPTION WHEN invalid_transaction_termination THEN
        EXECUTE pg_catalog.format('SELECT %s.idempotency_import_require_commit($1)', schema) USING SQLERRM;
    END;
    -- At a stricter isolation level, a concurrent call with an old key would cause a serialization failure.
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    EXECUTE pg_catalog.format('SELECT %s.idempotency_request_import_source($1, $2, $3)', schema) INTO query
      USING operation, query, query_path;
    -- Initialize held with the columns of a batch, all NULL.
    EXECUTE pg_catalog.format('SELECT * FROM %s.idempotency_import_batches($1, $2, $3, $4, $4) LIMIT 0', schema)
       INTO held USING operation, query, query_path, batch_size;
    imported := 0;

    -- The first COMMIT turns the loop's cursor into a holdable one, which keeps the batches in a temporary file.
    FOR b IN EXECUTE pg_catalog.format('SELECT b.*, pg_catalog.sum(pg_catalog.cardinality(b.keys)) OVER () AS total
                                          FROM %s.idempotency_import_batches($1, $2, $3, $4, $5) AS b', schema)
             USING operation, query, query_path, NULL::pg_catalog.int4, batch_size LOOP
        IF remaining IS NULL THEN
            remaining := b.total;
            -- Materializing the cursor takes time, so commit before any key is inserted.
            COMMIT AND CHAIN;
        END IF;
        -- Held keys are tried again with each batch.
        EXECUTE import_batch INTO held
          USING operation, false, pg_catalog.array_cat(held.scopes, b.scopes), pg_catalog.array_cat(held.keys, b.keys),
                pg_catalog.array_cat(held.requests, b.requests), pg_catalog.array_cat(held.comparisons, b.comparisons),
                pg_catalog.array_cat(held.responses, b.responses), pg_catalog.array_cat(held.statuses, b.statuses),
                pg_catalog.array_cat(held.times, b.times);
        remaining := remaining OPERATOR(pg_catalog.-) pg_catalog.cardinality(b.keys);
        LOOP
            COMMIT AND CHAIN;
            imported := imported OPERATOR(pg_catalog.+) held.written;
            RAISE NOTICE 'imported % of % requests', imported, b.total;
            -- Wait for held keys only after the last batch, or when they outnumber the keys of a batch.
            EXIT WHEN held.keys IS NULL
                   OR remaining OPERATOR(pg_catalog.>) 0
                     AND pg_catalog.cardinality(held.keys) OPERATOR(pg_catalog.<=) pg_catalog.cardinality(b.keys);
            EXECUTE import_batch INTO held
              USING operation, true, held.scopes, held.keys, held.requests, held.comparisons, held.responses,
                  held.statuses, held.times;
        END LOOP;
    END LOOP;
END
$procedure$;
COMMENT ON PROCEDURE @extschema@.import_all_requests(text, text, int4, text, int8) IS
    'Like import_requests(), but reads the query once and imports all its rows, with a commit and a progress notice '
    'after each batch. Errors: those of import_requests(), 2D000 called inside a transaction block';
