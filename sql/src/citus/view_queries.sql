-- Builds the queries from which the monitoring views get their rows on Citus. Each function serves one source of
-- idempotency_distributed_queries().
--
-- The arguments may_read, may_support and may_operate are SQL conditions. Each is true for a row k if the user has that
-- access level for k.scope.
--
-- Three of the queries repeat a view of monitoring/views.sql, so change both. The regression test distributed_views
-- compares their rows.

-- Returns the query for the operations' settings. Contracts belong to no scope, so it needs no filter.
CREATE FUNCTION @extschema@.idempotency_contracts_query(schema regnamespace) RETURNS text
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT format('TABLE %s.operation_contract', schema);
END;
COMMENT ON FUNCTION @extschema@.idempotency_contracts_query(regnamespace) IS
    'Internal: query for the rows of operation_contract, for idempotency_distributed_queries()';

-- The view idempotency_unfinished_attempt shows all scopes, and the views that read it filter them. This query needs
-- a filter too, because a reader can call idempotency_read_distributed() directly.
CREATE FUNCTION @extschema@.idempotency_unfinished_query(schema regnamespace, may_read text) RETURNS text
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT format('SELECT * FROM %s.idempotency_unfinished_attempt AS k WHERE %s', schema, may_read);
END;
COMMENT ON FUNCTION @extschema@.idempotency_unfinished_query(regnamespace, text) IS
    'Internal: query for the rows of idempotency_unfinished_attempt, for idempotency_distributed_queries()';

-- Repeats the view idempotency_attempt_events: the history of attempts, in the scopes with access operate.
CREATE FUNCTION @extschema@.idempotency_events_query(schema regnamespace, may_operate text) RETURNS text
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT format($$
               SELECT scope, operation, request_key, happened_at, event, attempt, token, note, role, login_role,
                      application_name, entry_id
                 FROM %s.idempotency_attempt_history AS k
                WHERE %s
               $$, schema, may_operate);
END;
COMMENT ON FUNCTION @extschema@.idempotency_events_query(regnamespace, text) IS
    'Internal: query for the rows of idempotency_attempt_events, for idempotency_distributed_queries()';

-- The view idempotency_prepared_transaction shows only the transactions of its own node, so this query reads it on
-- every node. A node can return only one value, and therefore sends its rows as a JSON array. A node that fails is
-- reported in a row of its own. Without Citus, the query reads the local view.
--
-- The placeholders are the expression that adds the node to the description, the query that each node runs, and the
-- view, whose row type decodes the JSON. The first is passed as an argument because it contains %s itself.
CREATE FUNCTION @extschema@.idempotency_prepared_query(schema regnamespace) RETURNS text
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT CASE WHEN to_regclass('pg_catalog.pg_dist_node') IS NULL THEN format('TABLE %s', local_view)
           ELSE format($$
               SELECT p.since, %s, p.next_statement
                 FROM run_command_on_all_nodes(%L) AS r
                CROSS JOIN LATERAL jsonb_populate_recordset(NULL::%s, CASE WHEN r.success THEN r.result::jsonb
                          ELSE jsonb_build_array(jsonb_build_object(
                                   'since', clock_timestamp(),
                                   'situation', 'Could not list the prepared transactions.',
                                   'next_statement', 'SELECT * FROM citus_check_cluster_node_health();')) END) AS p
               $$, situation_with_node, rows_as_json, local_view) END
      FROM format('%s.idempotency_prepared_transaction', schema) AS local_view,
           format($$SELECT COALESCE(pg_catalog.jsonb_agg(p), '[]') FROM %s AS p$$, local_view) AS rows_as_json,
           (VALUES ($$format('On Citus node %s: %s', r.nodeid, p.situation)$$)) AS v (situation_with_node);
END;
COMMENT ON FUNCTION @extschema@.idempotency_prepared_query(regnamespace) IS
    'Internal: query for the rows of idempotency_prepared_transaction on all nodes, for '
    'idempotency_distributed_queries()';

-- Repeats the view idempotency_keys. Returns one query for each table of records, because Citus would copy a union of
-- tables that are not colocated into a file of limited size. If shows_accounts is false, there is no query for the
-- debits and credits, which belong to accounts. Each query is built in three steps:
--
-- 1. layout maps the table's columns to those that all records have. {state} stands for the state of a record.
-- 2. part builds a subquery with those columns and the ones that only idempotency_record has, which are NULL for the
--    other tables. The alias k in the last step names them all, in order. part also builds the columns that are NULL
--    unless the user has access support or operate.
-- 3. The last step adds the time of expiry and the scope filter. As in the view, a retention above 9.2e12 seconds
--    (about 290,000 years) gives no time, because that could exceed the range of timestamptz. Unlike the view, the
--    query gives a time for a retention that is negative in seconds, which configure_operation() rejects.
CREATE FUNCTION @extschema@.idempotency_keys_queries(
    schema regnamespace,
    may_read text,
    may_support text,
    may_operate text,
    shows_accounts bool
) RETURNS SETOF text
LANGUAGE sql STABLE PARALLEL UNSAFE ROWS 4
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH layout (table_name, is_shown, columns) AS (
        VALUES ('idempotency_record', true,
                'scope, operation, request_key, state, created_at, completed_at, http_status, request, response'),
               ('request_result', shows_accounts,
                $$account_id::text, 'debit:v1', request_key, {state}, created_at,
                  CASE WHEN {state} <> 'pending' THEN created_at END,
                  CASE WHEN {state} = 'completed' THEN 200 END,
                  CASE WHEN {state} IN ('pending', 'completed') THEN request END,
                  CASE WHEN {state} = 'completed' THEN response END$$),
               ('processed_message', shows_accounts,
                $$subscriber, 'consume:v1', message_id::text, {state}, processed_at, processed_at, NULL::int4,
                  jsonb_build_object('account_id', account_id, 'amount', amount, 'message', message), NULL::jsonb$$),
               ('accepted_message', true,
                $$subscriber, 'accept:v1', message_id, {state}, accepted_at, accepted_at, NULL::int4,
                  CASE WHEN {state} = 'completed' THEN message END, NULL::jsonb$$)
    ), part AS (
        SELECT format('SELECT %s, %s FROM %s.%I AS r', common_columns, other_columns, schema, t.table_name) AS records,
               format($$CASE WHEN %1$s THEN k.request END,
                        CASE WHEN %1$s THEN k.response END,
                        CASE WHEN %1$s THEN k.message END,
                        CASE WHEN %1$s THEN k.detail END,
                        CASE WHEN %1$s THEN k.hint END,
                        CASE WHEN %2$s THEN k.token END,
                        CASE WHEN %1$s THEN k.recovery_data END,
                        CASE WHEN %1$s THEN k.provider_key END$$, may_support, may_operate) AS masked_columns
          FROM @extschema@.idempotency_record_tables() AS t
          JOIN layout AS l ON l.table_name = t.table_name
         CROSS JOIN replace(t.state, '{schema}', schema::text) AS record_state
         CROSS JOIN replace(l.columns, '{state}', record_state) AS common_columns
         CROSS JOIN LATERAL (
               SELECT CASE t.table_name WHEN 'idempotency_record'
                      THEN 'sqlstate, attempt, lease_until, recovery_point, message, detail, hint, token, '
                           'recovery_data, provider_key'
                      ELSE 'NULL, NULL::int4, NULL::timestamptz, NULL, NULL, NULL, NULL, NULL::uuid, NULL::jsonb, NULL'
                      END) AS o (other_columns)
         WHERE l.is_shown
    )
    SELECT format($$
               SELECT k.scope, k.operation, k.request_key, k.state, k.created_at, k.completed_at,
                      CASE WHEN k.state IN ('completed', 'refused') AND date_part('epoch', c.retention) < 9.2e12
                           THEN k.completed_at + make_interval(secs => date_part('epoch', c.retention)) END,
                      k.http_status, k.sqlstate, k.attempt, k.lease_until, k.recovery_point, %s
                 FROM (%s) AS k (scope, operation, request_key, state, created_at, completed_at, http_status, request,
                                 response, sqlstate, attempt, lease_until, recovery_point, message, detail, hint, token,
                                 recovery_data, provider_key)
                 LEFT JOIN %s.operation_contract AS c ON c.operation = k.operation
                WHERE %s
               $$, p.masked_columns, p.records, schema, may_read)
      FROM part AS p;
END;
COMMENT ON FUNCTION @extschema@.idempotency_keys_queries(regnamespace, text, text, text, bool) IS
    'Internal: queries for the rows of idempotency_keys, one per table, for idempotency_distributed_queries()';

-- Repeats the view idempotency_estimate. Returns one query for each record table, which samples about 8 MiB and
-- estimates for each operation: its records, the expired ones among them, since when the oldest of those is due, and
-- their size. The sizes of the tables and the retentions are written into the query as constants.
--
-- 1. measured reads the table's size on all shards, and gets the expressions of idempotency_shard_expressions(). Where
--    retained_from is infinity, the stored time replaces it, or a purge that has stopped would never be reported.
-- 2. expression builds the values that the sample needs of a record r.
-- 3. sample builds the subquery that sums those values for each operation. A stored time of -infinity cannot be
--    subtracted, so such a record counts as 0 seconds overdue.
-- 4. The last step multiplies both counts by weight, to scale them up to the whole table. It divides table_bytes among
--    the operations by the sizes of their records, and history_bytes by their numbers of attempts.
CREATE FUNCTION @extschema@.idempotency_estimate_queries(schema regnamespace) RETURNS SETOF text
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 4
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH measured AS (
        SELECT records, t.built_in, e.cutoff, e.stored_fate,
               -- As in the view, a prepared transaction that no purge has seen does not hide a record.
               format($$COALESCE(NULLIF(%s, 'infinity'), r.%I)$$, e.retained_from, e.time_column) AS retained_from,
               -- The number of records that one sampled record stands for. 8388608 bytes are 8 MiB.
               GREATEST(1, s.heap_bytes / 8388608.0) AS weight,
               -- The late transactions are divided among the tables in proportion to their heaps.
               s.total_bytes + COALESCE(s.heap_bytes / NULLIF(sum(s.heap_bytes) OVER (), 0) * (
                   SELECT @extschema@.idempotency_size_on_all_nodes(
                              '@extschema@.idempotency_late_transaction'::regclass)), 0) AS table_bytes,
               history.total_bytes AS history_bytes
          FROM @extschema@.idempotency_record_tables() AS t,
               to_regclass(format('%s.%I', schema, t.table_name)) AS records,
               @extschema@.idempotency_table_sizes(
                   to_regclass(format('%s.idempotency_attempt_history', schema))) AS history,
               @extschema@.idempotency_shard_expressions(records, NULL::text[]) AS e,
               @extschema@.idempotency_table_sizes(records) AS s
    ), expression AS (
        SELECT m.*, COALESCE(quote_literal(m.built_in), 'r.operation') AS operation,
               -- NULL unless the record has expired.
               format('CASE WHEN %s < %s THEN %s END', m.retained_from, m.cutoff, m.stored_fate) AS fate,
               format($$date_part('epoch', %s - %s)$$, m.cutoff, m.retained_from) AS seconds_overdue,
               -- Only the proportions of sizes matter. 100 bytes stand for a record without its bodies, and the table
               -- of a built-in operation has no other operation to share with.
               CASE WHEN m.built_in IS NULL
                    THEN '100 + COALESCE(pg_column_size(r.request), 0) + COALESCE(pg_column_size(r.response), 0)'
                    ELSE '1' END AS size,
               CASE WHEN m.built_in IS NULL THEN 'r.attempt' ELSE '0' END AS attempts,
               100 / m.weight AS sampled_percent
          FROM measured AS m
    ), sample AS (
        SELECT x.*, format($$SELECT %s::text, count(*), count(%s),
                                    max(CASE WHEN %s IS NULL THEN NULL WHEN isfinite(%s) THEN %s ELSE 0 END),
                                    sum(%s), sum(%s)
                               FROM %s AS r TABLESAMPLE system (%s) REPEATABLE (1) GROUP BY 1$$,
                           x.operation, x.fate,
                           x.fate, x.retained_from, x.seconds_overdue,
                           x.size, x.attempts,
                           x.records, x.sampled_percent) AS query
          FROM expression AS x
    )
    SELECT format($$
               WITH sample (operation, records, expired, overdue, size, attempts) AS MATERIALIZED (%s)
               SELECT operation, (records * %s)::int8, (expired * %s)::int8,
                      clock_timestamp() - make_interval(secs => overdue),
                      (%s::numeric * size / sum(size) OVER ()
                       + COALESCE(%s::numeric * attempts / NULLIF(sum(attempts) OVER (), 0), 0))::int8
                 FROM sample
               $$, s.query, s.weight, s.weight, s.table_bytes, s.history_bytes)
      FROM sample AS s;
END;
COMMENT ON FUNCTION @extschema@.idempotency_estimate_queries(regnamespace) IS
    'Internal: queries for the rows of idempotency_estimate, one per table, for idempotency_distributed_queries()';
