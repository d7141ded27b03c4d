-- Monitoring of tables that Citus has distributed. The statements are built at run time, so that this file installs
-- without Citus.

-- A view reads tables as its owner, but Citus reads shards as the current user. So on a cluster the views
-- call this function.
CREATE FUNCTION @extschema@.idempotency_read_distributed(source text) RETURNS SETOF record
LANGUAGE c VOLATILE PARALLEL UNSAFE
SET DateStyle = ISO
SET TimeZone = 'UTC'
AS 'MODULE_PATHNAME', 'idempotency_read_distributed_0_3';
COMMENT ON FUNCTION @extschema@.idempotency_read_distributed(text) IS
    'Internal: runs idempotency_distributed_queries() as the table owner, with the scopes that the current user was '
    'granted';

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
    SELECT format('SELECT scope, operation, request_key, happened_at, event, attempt, token, note, role, login_role, '
                  'application_name, entry_id FROM %s.idempotency_attempt_history AS k WHERE %s', c.schema, c.operates)
      FROM caller AS c WHERE source = 'idempotency_attempt_events'
    UNION ALL
    SELECT format(CASE WHEN to_regclass('pg_catalog.pg_dist_node') IS NULL THEN 'TABLE %2$s' ELSE $$
               SELECT p.since, format('On Citus node %%s: %%s', r.nodeid, p.situation), p.next_statement
                 FROM run_command_on_all_nodes(%1$L) AS r
                CROSS JOIN LATERAL jsonb_populate_recordset(NULL::%2$s, CASE WHEN r.success THEN r.result::jsonb
                          ELSE jsonb_build_array(jsonb_build_object(
                                   'since', clock_timestamp(),
                                   'situation', 'Could not list the prepared transactions.',
                                   'next_statement', 'SELECT * FROM citus_check_cluster_node_health();')) END) AS p
               $$ END, format($$SELECT COALESCE(pg_catalog.jsonb_agg(p), '[]') FROM %s AS p$$, prepared), prepared)
      FROM caller AS c, format('%s.idempotency_prepared_transaction', c.schema) AS prepared
     WHERE source = 'idempotency_prepared_transaction' AND read_scopes IS NULL
    UNION ALL
    -- One query per table, because Citus would copy a union of tables that are not colocated into a file of limited
    -- size.
    SELECT format($$
               SELECT k.scope, k.operation, k.request_key, k.state, k.created_at, k.completed_at,
                      CASE WHEN k.state IN ('completed', 'refused') AND date_part('epoch', c.retention) < 9.2e12
                           THEN k.completed_at + make_interval(secs => date_part('epoch', c.retention)) END,
                      k.http_status, k.sqlstate, k.attempt, k.lease_until, k.recovery_point,
                      CASE WHEN %3$s THEN k.request END, CASE WHEN %3$s THEN k.response END,
                      CASE WHEN %3$s THEN k.message END,
                      CASE WHEN %3$s THEN k.detail END, CASE WHEN %3$s THEN k.hint END, CASE WHEN %4$s THEN k.token END,
                      CASE WHEN %3$s THEN k.recovery_data END, CASE WHEN %3$s THEN k.provider_key END
                 FROM (SELECT %5$s, %6$s FROM %1$s.%7$I AS r)
                      AS k (scope, operation, request_key, state, created_at, completed_at, http_status,
                            request, response,
                            sqlstate, attempt, lease_until, recovery_point, message, detail, hint,
                            token, recovery_data, provider_key)
                 LEFT JOIN %1$s.operation_contract AS c ON c.operation = k.operation
                WHERE %2$s
               $$, c.schema, c.reads, c.supports, c.operates,
               format(v.columns, replace(t.state, '{schema}', c.schema::text)),
               CASE WHEN t.built_in IS NULL
                    THEN 'sqlstate, attempt, lease_until, recovery_point, message, detail, hint, token, '
                         'recovery_data, provider_key'
                    ELSE 'NULL, NULL::int4, NULL::timestamptz, NULL, NULL, NULL, NULL, NULL::uuid, NULL::jsonb, NULL'
               END, t.table_name)
      FROM caller AS c, @extschema@.idempotency_record_tables() AS t
      JOIN (VALUES
            ('idempotency_record', true,
             'scope, operation, request_key, state, created_at, completed_at, http_status, request, response'),
            ('request_result', shows_accounts,
             $$account_id::text, 'debit:v1', request_key, %1$s, created_at,
               CASE WHEN %1$s <> 'pending' THEN created_at END,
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
               WITH sample (operation, records, expired, overdue, size, attempts) AS MATERIALIZED (
                   SELECT %2$s::text, count(*), count(%3$s),
                          max(CASE WHEN %3$s IS NULL THEN NULL
                                   WHEN isfinite(%5$s) THEN date_part('epoch', %4$s - %5$s) ELSE 0 END),
                          sum(%6$s), sum(%10$s)
                     FROM %1$s AS r TABLESAMPLE system (%9$s) REPEATABLE (1) GROUP BY 1)
               SELECT operation, (records * %7$s)::int8, (expired * %7$s)::int8,
                      clock_timestamp() - make_interval(secs => overdue),
                      (%8$s::numeric * size / sum(size) OVER ()
                       + COALESCE(%11$s::numeric * attempts / NULLIF(sum(attempts) OVER (), 0), 0))::int8
                 FROM sample
               $$, records, COALESCE(quote_literal(t.built_in), 'r.operation'),
               format('CASE WHEN %s < %s THEN %s END', v.retained_from, e.cutoff, e.stored_fate), e.cutoff,
               v.retained_from,
               CASE WHEN t.built_in IS NULL
                    THEN '100 + COALESCE(pg_column_size(r.request), 0) + COALESCE(pg_column_size(r.response), 0)'
                    ELSE '1' END,
               weight,
               -- The late transactions are divided among the tables in proportion to their heaps.
               s.total_bytes + COALESCE(s.heap_bytes / NULLIF(sum(s.heap_bytes) OVER (), 0) * (
                   SELECT @extschema@.idempotency_size_on_all_nodes(
                              '@extschema@.idempotency_late_transaction'::regclass)), 0),
               100 / weight,
               CASE WHEN t.built_in IS NULL THEN 'r.attempt' ELSE '0' END, history.total_bytes)
      FROM caller AS c, @extschema@.idempotency_record_tables() AS t,
           to_regclass(format('%s.%I', c.schema, t.table_name)) AS records,
           @extschema@.idempotency_table_sizes(
               to_regclass(format('%s.idempotency_attempt_history', c.schema))) AS history,
           @extschema@.idempotency_shard_expressions(records, NULL::text[]) AS e,
           -- As in idempotency_estimate, a prepared transaction that no purge has seen does not hide a record.
           format('COALESCE(NULLIF(%s, ''infinity''), r.%I)', e.retained_from, e.time_column) AS v (retained_from),
           @extschema@.idempotency_table_sizes(records) AS s, GREATEST(1, s.heap_bytes / 8388608.0) AS weight
     WHERE source = 'idempotency_estimate' AND read_scopes IS NULL;
END;
COMMENT ON FUNCTION @extschema@.idempotency_distributed_queries(text, text[], text[], text[], bool) IS
    'Internal: queries that return the rows of a view or table for the given scopes, in forms that Citus accepts; '
    'NULL means all scopes';

CREATE FUNCTION @extschema@.idempotency_distribute_views() RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET quote_all_identifiers = off
AS $function$
DECLARE
    schema CONSTANT text := (
        SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    target text;
    source text;
    query text;
BEGIN
    FOR target, source IN VALUES
        ('idempotency_keys', 'idempotency_keys'), ('idempotency_estimate', 'idempotency_estimate'),
        ('idempotency_attempt_events', 'idempotency_attempt_events'),
        ('idempotency_attention', 'idempotency_unfinished_attempt'),
        ('idempotency_metrics', 'idempotency_unfinished_attempt'),
        ('idempotency_recoverable_attempt', 'idempotency_unfinished_attempt'),
        ('idempotency_attention', 'idempotency_prepared_transaction'),
        ('idempotency_metrics', 'operation_contract'), ('idempotency_operations', 'operation_contract')
    LOOP
        SELECT format('SELECT * FROM %s.idempotency_read_distributed(%L::text) AS distributed (%s)', schema, source,
                      string_agg(format('%I %s%s', a.attname, a.atttypid::regtype,
                                        ' COLLATE ' || NULLIF(a.attcollation, 0)::regcollation),
                                 ', ' ORDER BY a.attnum))
          INTO query
          FROM pg_attribute AS a
         WHERE a.attrelid = format('%s.%I', schema, source)::regclass AND a.attnum > 0 AND NOT a.attisdropped;
        IF target <> source THEN
            -- The view keeps its definition, and only the relation in its FROM clauses is replaced. Quoted text is
            -- skipped, because it can contain names that the tables' owner has chosen.
            SELECT string_agg(CASE w.word[1] WHEN format('%s.%I', schema, source) THEN format('(%s)', query)
                                             ELSE w.word[1] END, '' ORDER BY w.n)
              INTO query
              FROM regexp_matches(pg_get_viewdef(format('%s.%I', schema, target)::regclass, true),
                                  $$(?:"[^"]*"|'[^']*'|[^"' ])+| +$$, 'g') WITH ORDINALITY AS w (word, n);
        END IF;
        EXECUTE format('CREATE OR REPLACE VIEW %s.%I WITH (security_barrier) AS %s', schema, target, query);
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_distribute_views() IS
    'Internal: redefines the views on this node to use idempotency_read_distributed(); for a superuser';
