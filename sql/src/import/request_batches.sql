-- Validates the rows of a request import, and inserts them in batches. A batch is a set of parallel arrays, such as
-- scopes and keys, with one element per request. See source.sql for the user's query and for conflicts.

-- Checks one row of an import as a first call would, and writes nothing. If the row is invalid, conflict says why and
-- the other results are NULL. Otherwise is_held says whether a running transaction holds the key, and the last three
-- results are the values for the record's columns request, comparison and response.
CREATE FUNCTION @extschema@.idempotency_imported(
    scope text,
    operation text,
    request_key text,
    request jsonb,
    response jsonb,
    http_status int4,
    OUT conflict text,
    OUT is_held bool,
    OUT kept_request jsonb,
    OUT comparison jsonb,
    OUT kept_response jsonb
) RETURNS record
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_imported_0_2';
COMMENT ON FUNCTION @extschema@.idempotency_imported(text, text, text, jsonb, jsonb, int4) IS
    'Internal: validates a request, and returns as much of it as its contract stores, for import_requests()';

-- Returns whether a key already has a record. On Citus, idempotency_read_requests() calls it for each row.
CREATE FUNCTION @extschema@.idempotency_import_has_record(scope text, operation text, request_key text) RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text :=
        (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    has_record bool;
BEGIN
    EXECUTE format('SELECT true FROM %s.idempotency_record AS r
                     WHERE r.scope = $1 AND r.operation = $2 AND r.request_key = $3', schema)
       INTO has_record USING scope, operation, request_key;
    RETURN has_record IS NOT NULL;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_has_record(text, text, text) IS
    'Internal: whether a key has a record. Used on Citus, which cannot join an arbitrary query with a distributed '
    'table';

-- Reads the rows of a request import, for idempotency_import_batches() and find_request_import_conflicts(). query is
-- the result of idempotency_import_source(). It runs with query_path as the search_path, so the statement around it
-- qualifies every name. That statement:
-- 1. runs the query (given), and finds the keys that occur more than once (repeated);
-- 2. omits the keys that already have a record. OFFSET 0 makes that happen before the next step;
-- 3. validates each remaining row with idempotency_imported(), which also returns the values to store;
-- 4. sets conflict to the first reason why the row cannot be imported, or to NULL.
--
-- If max_rows is NULL, all those rows are returned. Otherwise at most max_rows are, and rows that have no response or
-- whose key another transaction holds are left out, so that they do not use up the limit. A row with a value that
-- cannot be converted is still returned.
CREATE FUNCTION @extschema@.idempotency_read_requests(
    operation text,
    query text,
    query_path text,
    max_rows int4,
    OUT scope text,
    OUT request_key text,
    OUT request jsonb,
    OUT comparison jsonb,
    OUT response jsonb,
    OUT http_status int4,
    OUT created_at timestamptz,
    OUT conflict text
) RETURNS SETOF record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text :=
        (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    is_distributed bool;
    materialization text;
    has_record text;
    statement text;
BEGIN
    EXECUTE format('SELECT %s.idempotency_is_distributed($1)', schema) INTO is_distributed
      USING (schema || '.idempotency_record')::regclass;
    -- With a limit it is cheaper to run the query twice: for all keys, to find duplicates, and for a few bodies.
    materialization := CASE WHEN max_rows IS NULL OR is_distributed THEN 'MATERIALIZED' ELSE 'NOT MATERIALIZED' END;
    -- Citus cannot join an arbitrary query with a distributed table, so there a function looks up each key.
    IF is_distributed THEN
        has_record := format('%s.idempotency_import_has_record(o.scope, $1, o.request_key)', schema);
    ELSE
        has_record := format('EXISTS (SELECT FROM %s.idempotency_record AS r
                                   WHERE r.scope OPERATOR(pg_catalog.=) o.scope
                                     AND r.operation OPERATOR(pg_catalog.=) $1
                                     AND r.request_key OPERATOR(pg_catalog.=) o.request_key)', schema);
    END IF;
    -- $1 is the operation, and $2 is max_rows.
    statement := format($statement$
        WITH given AS %s (
            %s
        ), repeated AS MATERIALIZED (
            SELECT g.scope, g.request_key FROM given AS g GROUP BY g.scope, g.request_key
            HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 1
        )
        SELECT g.scope, g.request_key, i.kept_request,
               -- An unknown request is not compared, as with keep_request = nothing.
               CASE WHEN g.request IS NULL THEN '{"version": 1, "nothing": true}' ELSE i.comparison END,
               i.kept_response, COALESCE(g.http_status, 200), g.created_at,
               CASE WHEN g.invalid IS NOT NULL THEN g.invalid
                    WHEN g.response IS NULL THEN 'it has no response'
                    WHEN i.conflict IS NOT NULL THEN i.conflict
                    WHEN EXISTS (SELECT FROM repeated AS r WHERE r.scope OPERATOR(pg_catalog.=) g.scope
                                    AND r.request_key OPERATOR(pg_catalog.=) g.request_key)
                         THEN 'its key appears more than once'
                    WHEN NOT COALESCE(pg_catalog.isfinite(g.created_at)
                                      AND g.created_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp(), false)
                         THEN 'its time is null, infinite or in the future' END
          FROM (SELECT o.* FROM given AS o WHERE NOT %s OFFSET 0) AS g
         CROSS JOIN LATERAL %s.idempotency_imported(g.scope, $1, g.request_key, g.request, g.response,
                                                    COALESCE(g.http_status, 200)) AS i
         WHERE $2 IS NULL OR g.invalid IS NOT NULL OR NOT (g.response IS NULL OR COALESCE(i.is_held, false))
         LIMIT $2
    $statement$, materialization, query, has_record, schema);
    PERFORM set_config('search_path', query_path, true);
    RETURN QUERY EXECUTE statement USING operation, max_rows;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_read_requests(text, text, text, int4) IS
    'Internal: validates the rows of an import source that have no record, and returns them as they would be stored. '
    'With max_rows, skips held keys and rows without a response';

-- Groups the rows of idempotency_read_requests() into batches for idempotency_import_batch(), in key order. A batch
-- ends at batch_size requests or at 8 MiB.
--
-- A row with a conflict is only counted. At the end, the function warns if some rows merely have no response yet, and
-- raises an error if there is any other conflict. RETURN NEXT collects all batches before the caller sees the first, so
-- after that error nothing has been imported.
CREATE FUNCTION @extschema@.idempotency_import_batches(
    operation text,
    query text,
    query_path text,
    max_rows int4,
    batch_size int4
)
RETURNS TABLE (
    scopes text[],
    keys text[],
    requests jsonb[],
    comparisons jsonb[],
    responses jsonb[],
    statuses int4[],
    times timestamptz[]
)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text :=
        (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- Bounds memory, and keeps the arrays far below their limit of 1 GB.
    max_bytes CONSTANT int4 := 8 * 1024 * 1024;
    r record;
    size int4 := 0;
    bytes int8 := 0;
    conflicts int8 := 0;
    unfinished int8 := 0;
BEGIN
    FOR r IN EXECUTE format('SELECT r.*, pg_column_size(r.*) AS bytes
                               FROM %s.idempotency_read_requests($1, $2, $3, $4) AS r
                              ORDER BY r.scope COLLATE "C", r.request_key COLLATE "C"', schema)
             USING operation, query, query_path, max_rows LOOP
        IF r.conflict = 'it has no response' THEN
            unfinished := unfinished + 1;
        ELSIF r.conflict IS NOT NULL THEN
            conflicts := conflicts + 1;
        ELSE
            size := size + 1;
            bytes := bytes + r.bytes;
            scopes[size] := r.scope;
            keys[size] := r.request_key;
            requests[size] := r.request;
            comparisons[size] := r.comparison;
            responses[size] := r.response;
            statuses[size] := r.http_status;
            times[size] := r.created_at;
            IF size = batch_size OR bytes >= max_bytes THEN
                RETURN NEXT;
                SELECT 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL
                       INTO size, bytes, scopes, keys, requests, comparisons, responses, statuses, times;
            END IF;
        END IF;
    END LOOP;
    IF size > 0 THEN
        RETURN NEXT;
    END IF;
    IF conflicts > 0 THEN
        EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
          USING '22023', format('no requests were imported: conflicts in %s of the rows', conflicts),
                'find_request_import_conflicts() lists them, with the reason.', 'idempotency_invalid_argument';
    ELSIF unfinished > 0 THEN
        RAISE WARNING 'requests skipped because they have no response: %', unfinished
            USING HINT = 'Import again when they have finished. find_request_import_conflicts() lists them.';
    END IF;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_batches(text, text, text, int4, int4) IS
    'Internal: groups the rows of idempotency_read_requests() into batches in key order. Fails before returning any '
    'if one is unusable';

-- Sets lock_timeout for the rest of the transaction, also on the Citus workers, where an import's inserts wait for held
-- keys. Citus forwards a SET LOCAL command only while citus.propagate_set_commands is "local". So this function changes
-- that setting for one command, and then restores it. Without Citus, it is NULL and is left alone.
CREATE FUNCTION @extschema@.idempotency_import_set_lock_timeout(milliseconds int4) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    propagation CONSTANT text := current_setting('citus.propagate_set_commands', true);
BEGIN
    PERFORM set_config('citus.propagate_set_commands', 'local', true) WHERE propagation IS NOT NULL;
    EXECUTE format('SET LOCAL lock_timeout = %s', milliseconds);
    PERFORM set_config('citus.propagate_set_commands', propagation, true) WHERE propagation IS NOT NULL;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_set_lock_timeout(int4) IS
    'Internal: sets lock_timeout for the current transaction, including its connections to Citus workers';

-- Inserts one batch of a request import as completed records, while the application may be using the same keys. On
-- return, the arrays contain only the rows that are still held, for the caller to try again, and written counts the new
-- records. The variables free and held are lists of positions in those arrays.
-- 1. Divide the rows into free and held. idempotency_imported() reports that; it gets a dummy request, response and
--    status.
-- 2. Insert the free rows, step rows at a time, with a lock timeout of 100 ms. A timeout means that one of them is held
--    after all. So halve step until that row is alone, and move it to held. After a success, double step again.
-- 3. If may_wait is set and nothing was inserted, wait for the first held key and try to insert it. The wait ends with
--    55P03 after the wait_timeout of the contract or else of the session, or after lock_timeout if that is shorter.
-- 4. Restore lock_timeout, and reset the purge's summaries.
-- 5. Reduce the arrays to the held rows.
--
-- All timeouts are in milliseconds, and 2147483647 is the largest int4. A wait_timeout of 0 means no wait, but would
-- disable lock_timeout, so it becomes 1.
CREATE FUNCTION @extschema@.idempotency_import_batch(
    operation text,
    may_wait bool,
    INOUT scopes text[],
    INOUT keys text[],
    INOUT requests jsonb[],
    INOUT comparisons jsonb[],
    INOUT responses jsonb[],
    INOUT statuses int4[],
    INOUT times timestamptz[],
    OUT written int8
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT text :=
        (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- Inserts the rows whose positions are listed in $9.
    insert_rows CONSTANT text := format($statement$
        INSERT INTO %s.idempotency_record (scope, operation, request_key, state, request, comparison, response,
                                           http_status, created_at, completed_at)
        SELECT b.scope, $1, b.key, 'completed', b.request, b.comparison, b.response, b.status, b.time, b.time
          FROM unnest($2, $3, $4, $5, $6, $7, $8) WITH ORDINALITY
              AS b (scope, key, request, comparison, response, status, time, n)
         WHERE b.n = ANY ($9)
            ON CONFLICT (scope, operation, request_key) DO NOTHING
    $statement$, schema);
    set_timeout CONSTANT text := format('SELECT %s.idempotency_import_set_lock_timeout($1)', schema);
    session_timeout CONSTANT int4 := 1000 * EXTRACT(epoch FROM current_setting('lock_timeout')::interval);
    wait_timeout int4;
    free int8[];
    held int8[];
    step int4 := cardinality(keys);
    inserted int8;
BEGIN
    written := 0;
    -- Lock the table first, so that the lock timeouts below can only come from held keys.
    EXECUTE format('LOCK TABLE %s.idempotency_record IN ROW EXCLUSIVE MODE', schema);
    EXECUTE format($statement$
        SELECT array_agg(b.n) FILTER (WHERE i.is_held IS NOT TRUE), array_agg(b.n) FILTER (WHERE i.is_held)
          FROM unnest($2, $3) WITH ORDINALITY AS b (scope, key, n),
              %s.idempotency_imported(b.scope, $1, b.key, NULL::pg_catalog.jsonb, '0'::pg_catalog.jsonb, 200) AS i
    $statement$, schema) INTO free, held USING operation, scopes, keys;

    -- Waiting while holding inserted keys would block their retries and could deadlock. The check above misses keys
    -- that are taken after it or on another Citus node; a short timeout and bisection find those.
    EXECUTE set_timeout USING 100;
    WHILE cardinality(free) > 0 LOOP
        BEGIN
            EXECUTE insert_rows
              USING operation, scopes, keys, requests, comparisons, responses, statuses, times, free[:step];
            GET DIAGNOSTICS inserted = ROW_COUNT;
            written := written + inserted;
            free := free[step + 1:];
            step := LEAST(2 * step, cardinality(free));
        EXCEPTION WHEN lock_not_available THEN
            IF step = 1 THEN
                held := held || free[1];
                free := free[2:];
            END IF;
            step := (step + 1) / 2;
        END;
    END LOOP;

    IF may_wait AND written = 0 AND held IS NOT NULL THEN
        EXECUTE format('SELECT LEAST(1000 * EXTRACT(epoch FROM c.wait_timeout), 2147483647)
                          FROM %s.operation_contract AS c
                         WHERE c.operation = $1 AND c.wait_timeout IS NOT NULL', schema)
           INTO wait_timeout USING operation;
        wait_timeout := COALESCE(wait_timeout, (SELECT s.setting::int4 FROM pg_settings AS s
                                                 WHERE s.name = 'idempotency.wait_timeout'));
        -- No limit is -1 for wait_timeout, but 0 for lock_timeout.
        EXECUTE set_timeout USING CASE WHEN wait_timeout < 0 THEN session_timeout
                                       ELSE LEAST(GREATEST(wait_timeout, 1), NULLIF(session_timeout, 0)) END;
        BEGIN
            EXECUTE insert_rows
              USING operation, scopes, keys, requests, comparisons, responses, statuses, times, held[:1];
            GET DIAGNOSTICS written = ROW_COUNT;
            held := held[2:];
        EXCEPTION WHEN lock_not_available THEN
            EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
              USING '55P03', 'another transaction holds a key that is not imported yet',
                    'The import is incomplete. Run it again, or increase wait_timeout.', 'idempotency_in_progress';
        END;
    END IF;
    EXECUTE set_timeout USING session_timeout;

    IF written > 0 THEN
        EXECUTE format('SELECT %s.idempotency_reset_summaries($1)', schema) USING 'idempotency_record';
    END IF;
    SELECT array_agg(scopes[n]), array_agg(keys[n]), array_agg(requests[n]), array_agg(comparisons[n]),
           array_agg(responses[n]), array_agg(statuses[n]), array_agg(times[n])
      INTO scopes, keys, requests, comparisons, responses, statuses, times
      FROM unnest(held) AS n;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_batch(
    text, bool, text[], text[], jsonb[], jsonb[], jsonb[], int4[], timestamptz[]
) IS
    'Internal: inserts a batch and returns the rows whose keys are held, or NULLs. With may_wait, waits for one held '
    'key if nothing else could be inserted';
