-- Purging and monitoring of tables that Citus has distributed. The statements are built at run time, so that this file
-- installs without Citus. DateStyle is set because Citus sends times to the workers in the session's format.

CREATE FUNCTION @extschema@.idempotency_table_sizes(records regclass, OUT heap_bytes int8, OUT total_bytes int8) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
        SELECT citus_relation_size(records), citus_total_relation_size(records) INTO heap_bytes, total_bytes
          FROM pg_catalog.pg_dist_partition AS p WHERE p.logicalrelid = records;
    END IF;
    IF NOT FOUND THEN
        SELECT pg_relation_size(records), pg_total_relation_size(records) INTO heap_bytes, total_bytes;
    END IF;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_table_sizes(regclass) IS 'Internal: size of a table or of all its shards, without and with indexes and TOAST';

CREATE FUNCTION @extschema@.idempotency_query_shards(records regclass, query text) RETURNS SETOF int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 32
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    shard record;
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
        -- One shard at a time: in parallel, each would need a connection.
        FOR shard IN SELECT s.* FROM pg_catalog.pg_dist_partition AS p, run_command_on_placements(p.logicalrelid, query, parallel => false) AS s
                      WHERE p.logicalrelid = records LOOP
            IF NOT shard.success THEN
                RAISE EXCEPTION USING ERRCODE = '58000', DETAIL = shard.result,
                    MESSAGE = format('could not read shard %s of table %s on node %s:%s', shard.shardid, records, shard.nodename, shard.nodeport);
            END IF;
            RETURN QUERY SELECT shard.result::int8;
        END LOOP;
    END IF;
    IF NOT FOUND THEN
        RETURN QUERY EXECUTE format(query, records);
    END IF;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_query_shards(regclass, text) IS
    'Internal: runs a query that returns one number on each shard of a table, or on the table if it has no shards; the query is a format string for the name';

CREATE FUNCTION @extschema@.idempotency_visible_since(writer xid) RETURNS timestamptz
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT GREATEST(max(COALESCE(l.seen_at, 'infinity')),
                    CASE WHEN current_setting('track_commit_timestamp')::bool AND NOT pg_is_in_recovery() THEN pg_xact_commit_timestamp(writer) END)
      FROM @extschema@.idempotency_late_transaction AS l
     WHERE l.transaction_id = writer
        OR l.last_transaction_id IS NOT NULL
           AND int8range(l.transaction_id::text::int8, l.last_transaction_id::text::int8, '[]') @> writer::text::int8;
END;
COMMENT ON FUNCTION @extschema@.idempotency_visible_since(xid) IS
    'Internal: time at which the records of a transaction on this node became visible; NULL if it was not recorded';

-- The retentions become constants, because Citus allows only immutable functions of columns in UPDATE and DELETE.
CREATE FUNCTION @extschema@.idempotency_shard_expressions(records regclass, operations text[]) RETURNS TABLE (
    built_in text,
    time_column text,
    mark_gone text,
    has_retention bool,
    cutoff text,
    retained_from text,
    stored_fate text,
    fate text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 1
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
BEGIN ATOMIC
    SELECT t.built_in, t.completed_at, t.mark_gone, e.has_retention,
           format('CASE WHEN %s = ''gone'' THEN %s ELSE %s END', record_state, e.forgotten, e.expired), retained_from,
           format('%s.idempotency_fate(%s, r.%I, %s, %s)', schema, record_state, t.completed_at, e.expired, e.forgotten),
           format('%s.idempotency_fate(%s, %s, %s, %s)', schema, record_state, retained_from, e.expired, e.forgotten)
      FROM pg_class AS c
      JOIN @extschema@.idempotency_record_tables() AS t ON t.table_name = c.relname
     CROSS JOIN concat(c.relnamespace::regnamespace) AS schema
     CROSS JOIN replace(t.state, '{schema}', schema) AS record_state
     CROSS JOIN LATERAL (
           SELECT count(*) > 0,
                  COALESCE('CASE' || string_agg(format(' WHEN %s THEN %L::timestamptz', test, x.expired_before), '') || ' END', 'NULL::timestamptz'),
                  COALESCE('CASE' || string_agg(format(' WHEN %s THEN %L::timestamptz', test, x.forgotten_before), '') || ' END', 'NULL::timestamptz')
             FROM @extschema@.idempotency_expiry() AS x, replace(t.is_of_operation, 't.operation', quote_literal(x.operation)) AS test
            WHERE COALESCE(x.operation = t.built_in, x.operation <> ALL (SELECT @extschema@.idempotency_built_in_operations()))
              AND (operations IS NULL OR x.operation = ANY (operations))) AS e (has_retention, expired, forgotten)
     CROSS JOIN format('GREATEST(r.%1$I, CASE WHEN r.%1$I < %2$s AND %3$s <> ''gone'' THEN %4$s.idempotency_visible_since(r.xmin) END)',
                       t.completed_at, e.expired, record_state, schema) AS retained_from
     WHERE c.oid = COALESCE(pg_partition_root(records), records);
END;
COMMENT ON FUNCTION @extschema@.idempotency_shard_expressions(regclass, text[]) IS
    'Internal: SQL expressions that apply the current retentions to a record r; stored_fate ignores late commits';

CREATE FUNCTION @extschema@.idempotency_begin_shard_round(records regclass) RETURNS int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Each node records its own late transactions.
    SELECT @extschema@.idempotency_execute(ARRAY[format('SELECT run_command_on_all_nodes(%L)',
               format('SELECT %s', '@extschema@.idempotency_compact_late_transactions()'::regprocedure))]);
    SELECT max(bytes) / current_setting('block_size')::int8
      FROM @extschema@.idempotency_query_shards(records, 'SELECT pg_catalog.pg_relation_size(%L)') AS bytes;
END;
COMMENT ON FUNCTION @extschema@.idempotency_begin_shard_round(regclass) IS
    'Internal: begins a round of purging in a distributed table, and returns the number of blocks in its largest shard';

-- Citus locks rows only in a statement on a single shard. So candidates are listed without locks, from the same blocks of all
-- shards, and then locked, checked again and purged shard by shard.
CREATE FUNCTION @extschema@.idempotency_purge_shards(
    records regclass,
    start_block int8,
    end_block int8,
    max_rows int4,
    INOUT unavailable int4,
    OUT purged int8
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- A table without a distribution column has one shard, so any column serves.
    shard_key CONSTANT text := COALESCE(
        (SELECT column_to_column_name(p.logicalrelid, p.partkey) FROM pg_catalog.pg_dist_partition AS p WHERE p.logicalrelid = records),
        (SELECT a.attname FROM pg_attribute AS a WHERE a.attrelid = records AND a.attnum = 1));
    wanted CONSTANT int8 := max_rows::int8 + unavailable;
    listed int8 := 0;
    operations text[];
    sql record;
    shard record;
    locked record;
    target text;
    changed int8;
    tombstones tid[];
BEGIN
    -- The lock keeps a retention from being extended until this batch commits.
    EXECUTE format('SELECT array_agg(c.operation) FROM (SELECT operation FROM %s.operation_contract WHERE retention IS NOT NULL FOR SHARE SKIP LOCKED) AS c', schema)
       INTO operations;
    EXECUTE format('SELECT * FROM %s.idempotency_shard_expressions($1, $2)', schema)
       INTO sql USING records, COALESCE(operations, '{}');
    IF NOT sql.has_retention THEN
        RETURN;
    END IF;
    purged := 0;
    FOR shard IN EXECUTE format($$
        WITH due AS MATERIALIZED (
            SELECT r.%2$I AS key, r.ctid AS item FROM %1$s AS r WHERE r.ctid >= '(%3$s,0)' AND r.ctid < '(%4$s,0)' AND %5$s IS NOT NULL LIMIT %6$s)
        SELECT array_agg(DISTINCT key)::text AS keys, array_agg(item) AS items FROM due GROUP BY get_shard_id_for_distribution_column(%1$L, key)
        $$, records, shard_key, start_block, end_block,
        -- Looking up late commits is slow, so the list ignores them until a batch finds records that it cannot purge.
        CASE WHEN unavailable = 0 THEN sql.stored_fate ELSE sql.fate END, wanted)
    LOOP
        listed := listed + cardinality(shard.items);
        EXECUTE format($$
            SELECT array_agg(item) AS items, array_agg(retained_from) AS times,
                   array_agg(item) FILTER (WHERE fate = 'deleted') AS deleted, array_agg(item) FILTER (WHERE fate = 'gone') AS gone
              FROM (SELECT r.ctid AS item, %5$s AS fate, %6$s AS retained_from FROM %1$s AS r
                     WHERE r.%2$I = ANY (%3$L) AND r.ctid = ANY (%4$L) AND %5$s IS NOT NULL LIMIT %7$s FOR UPDATE SKIP LOCKED) AS l
            $$, records, shard_key, shard.keys, shard.items, sql.fate, sql.retained_from, max_rows - purged) INTO locked;
        -- Each statement checks the fate again: if the shard is moved in between, a ctid identifies a different row.
        target := format('r.%I = ANY (%L) AND %s', shard_key, shard.keys, sql.stored_fate);
        IF sql.built_in IS NULL AND locked.items IS NOT NULL THEN
            EXECUTE format($$
                DELETE FROM %s.idempotency_attempt_history AS h USING %s AS r
                 WHERE %s IS NOT NULL AND r.ctid = ANY (%L) AND h.scope = ANY (%L)
                   AND h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                $$, schema, records, target, locked.items, shard.keys);
        END IF;
        IF locked.deleted IS NOT NULL THEN
            EXECUTE format($$DELETE FROM %s AS r WHERE %s = 'deleted' AND r.ctid = ANY (%L)$$, records, target, locked.deleted);
            GET DIAGNOSTICS changed = ROW_COUNT;
            purged := purged + changed;
        END IF;
        IF locked.gone IS NOT NULL THEN
            EXECUTE format($$
                WITH marked AS (
                    UPDATE %1$s AS r SET %2$s, %3$I = GREATEST(r.%3$I, (%4$L::timestamptz[])[array_position(%5$L::tid[], r.ctid)])
                     WHERE %6$s IS NOT NULL AND r.ctid = ANY (%7$L) RETURNING r.ctid AS item)
                SELECT count(*), array_agg(item) FROM marked
                $$, records, sql.mark_gone, sql.time_column, locked.times, locked.items, target, locked.gone) INTO changed, tombstones;
            EXECUTE format('SELECT %s.idempotency_drop_summaries($1, $2)', schema) USING records, tombstones;
            purged := purged + changed;
        END IF;
        IF purged = max_rows THEN
            RETURN;
        END IF;
    END LOOP;
    -- Locked rows will be listed again, so the next batch lists that many more.
    unavailable := CASE WHEN listed = wanted THEN listed - purged END;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_purge_shards(regclass, int8, int8, int4, int4) IS
    'Internal: purges one batch from the given blocks of all shards; unavailable is NULL when these blocks are finished, purged if no retention applies';

-- A view reads tables as its owner, but Citus reads shards as the current user. So on a cluster the views call this function.
CREATE FUNCTION @extschema@.idempotency_read_distributed(source text) RETURNS SETOF record
LANGUAGE c VOLATILE PARALLEL UNSAFE
SET DateStyle = ISO
AS 'MODULE_PATHNAME', 'idempotency_read_distributed_0_3';
COMMENT ON FUNCTION @extschema@.idempotency_read_distributed(text) IS
    'Internal: runs idempotency_distributed_queries() as the table owner, with the scopes that the current user was granted';

CREATE FUNCTION @extschema@.idempotency_distributed_queries(
    source text,
    read_scopes text[],
    support_scopes text[],
    operate_scopes text[],
    shows_accounts bool
) RETURNS SETOF text
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 4
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH caller (schema, reads, supports, operates) AS (
        SELECT e.extnamespace::regnamespace,
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(read_scopes, '')) || ')', 'true'),
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(support_scopes, '')) || ')', 'true'),
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(operate_scopes, '')) || ')', 'true')
          FROM pg_extension AS e WHERE e.extname = 'idempotency'
    )
    SELECT format('TABLE %s.operation_contract', c.schema) FROM caller AS c WHERE source = 'operation_contract'
    UNION ALL
    SELECT format('SELECT * FROM %s.idempotency_unfinished_attempt AS k WHERE %s', c.schema, c.reads)
      FROM caller AS c WHERE source = 'idempotency_unfinished_attempt'
    UNION ALL
    -- One query per table: Citus would copy a union of tables that are not colocated into a file of limited size.
    SELECT format($$
               SELECT k.scope, k.operation, k.request_key, k.state, k.created_at, k.completed_at,
                      CASE WHEN k.state IN ('completed', 'refused') AND date_part('epoch', c.retention) < 9.2e12
                           THEN k.completed_at + make_interval(secs => date_part('epoch', c.retention)) END,
                      k.http_status, k.sqlstate, k.attempt, k.lease_until, k.recovery_point,
                      CASE WHEN %3$s THEN k.request END, CASE WHEN %3$s THEN k.response END, CASE WHEN %3$s THEN k.message END,
                      CASE WHEN %3$s THEN k.detail END, CASE WHEN %3$s THEN k.hint END, CASE WHEN %4$s THEN k.token END,
                      CASE WHEN %3$s THEN k.recovery_data END, CASE WHEN %3$s THEN k.provider_key END
                 FROM (SELECT %5$s, %6$s FROM %1$s.%7$I AS r)
                      AS k (scope, operation, request_key, state, created_at, completed_at, http_status, request, response,
                            sqlstate, attempt, lease_until, recovery_point, message, detail, hint, token, recovery_data, provider_key)
                 LEFT JOIN %1$s.operation_contract AS c ON c.operation = k.operation
                WHERE %2$s
               $$, c.schema, c.reads, c.supports, c.operates, format(v.columns, replace(t.state, '{schema}', c.schema::text)),
               CASE WHEN t.built_in IS NULL
                    THEN 'sqlstate, attempt, lease_until, recovery_point, message, detail, hint, token, recovery_data, provider_key'
                    ELSE 'NULL, NULL::int4, NULL::timestamptz, NULL, NULL, NULL, NULL, NULL::uuid, NULL::jsonb, NULL' END, t.table_name)
      FROM caller AS c, @extschema@.idempotency_record_tables() AS t
      JOIN (VALUES
            ('idempotency_record', true, 'scope, operation, request_key, state, created_at, completed_at, http_status, request, response'),
            ('request_result', shows_accounts,
             $$account_id::text, 'debit:v1', request_key, %1$s, created_at, CASE WHEN %1$s <> 'pending' THEN created_at END,
               CASE WHEN %1$s = 'completed' THEN 200 END, CASE WHEN %1$s IN ('pending', 'completed') THEN request END,
               CASE WHEN %1$s = 'completed' THEN response END$$),
            ('processed_message', shows_accounts,
             $$subscriber, 'consume:v1', message_id::text, %1$s, processed_at, processed_at, NULL::int4,
               jsonb_build_object('account_id', account_id, 'amount', amount, 'message', message), NULL::jsonb$$),
            ('accepted_message', true,
             $$subscriber, 'accept:v1', message_id, %1$s, accepted_at, accepted_at, NULL::int4,
               CASE WHEN %1$s = 'completed' THEN message END, NULL::jsonb$$)
           ) AS v (table_name, is_shown, columns) ON v.table_name = t.table_name
     WHERE source = 'idempotency_keys' AND v.is_shown
    UNION ALL
    SELECT format($$
               WITH sample (operation, records, expired, overdue, size) AS MATERIALIZED (
                   SELECT %2$s::text, count(*), count(%3$s),
                          max(CASE WHEN %3$s IS NULL THEN NULL WHEN isfinite(%5$s) THEN date_part('epoch', %4$s - %5$s) ELSE 0 END), sum(%6$s)
                     FROM %1$s AS r TABLESAMPLE system (%9$s) REPEATABLE (1) GROUP BY 1)
               SELECT operation, (records * %7$s)::int8, (expired * %7$s)::int8, clock_timestamp() - make_interval(secs => overdue),
                      (%8$s::numeric * size / sum(size) OVER ())::int8
                 FROM sample
               $$, records, COALESCE(quote_literal(t.built_in), 'r.operation'), e.fate, e.cutoff, e.retained_from,
               CASE WHEN t.built_in IS NULL THEN '100 + COALESCE(pg_column_size(r.request), 0) + COALESCE(pg_column_size(r.response), 0)' ELSE '1' END,
               weight, s.total_bytes, 100 / weight)
      FROM caller AS c, @extschema@.idempotency_record_tables() AS t, to_regclass(format('%s.%I', c.schema, t.table_name)) AS records,
           @extschema@.idempotency_shard_expressions(records, NULL) AS e,
           @extschema@.idempotency_table_sizes(records) AS s, GREATEST(1, s.heap_bytes / 8388608.0) AS weight
     WHERE source = 'idempotency_estimate' AND read_scopes IS NULL;
END;
COMMENT ON FUNCTION @extschema@.idempotency_distributed_queries(text, text[], text[], text[], bool) IS
    'Internal: queries that return the rows of a view or table for the given scopes, in forms that Citus accepts; NULL means all scopes';

CREATE FUNCTION @extschema@.idempotency_distribute_views() RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET quote_all_identifiers = off
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    target text;
    source text;
    query text;
BEGIN
    FOR target, source IN VALUES
        ('idempotency_keys', 'idempotency_keys'), ('idempotency_estimate', 'idempotency_estimate'),
        ('idempotency_attention', 'idempotency_unfinished_attempt'), ('idempotency_metrics', 'idempotency_unfinished_attempt'),
        ('idempotency_metrics', 'operation_contract'), ('idempotency_operations', 'operation_contract')
    LOOP
        SELECT format('SELECT * FROM %s.idempotency_read_distributed(%L) AS distributed (%s)', schema, source,
                      string_agg(format('%I %s%s', a.attname, a.atttypid::regtype, ' COLLATE ' || NULLIF(a.attcollation, 0)::regcollation), ', ' ORDER BY a.attnum))
          INTO query
          FROM pg_attribute AS a
         WHERE a.attrelid = format('%s.%I', schema, source)::regclass AND a.attnum > 0 AND NOT a.attisdropped;
        IF target <> source THEN
            -- The view keeps its definition, and only the relation in its FROM clauses is replaced.
            query := replace(pg_get_viewdef(format('%s.%I', schema, target)::regclass, true), format(' %s.%I ', schema, source), format(' (%s) ', query));
        END IF;
        EXECUTE format('CREATE OR REPLACE VIEW %s.%I WITH (security_barrier) AS %s', schema, target, query);
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_distribute_views() IS
    'Internal: redefines the views on this node to use idempotency_read_distributed(); for a superuser';
