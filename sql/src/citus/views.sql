-- Monitoring of tables that Citus has distributed.

-- A view reads tables as its owner, but Citus reads shards as the current user, who has no privilege on them. So on a
-- cluster, the views get their rows from this function. source names the view or table whose rows it returns.
CREATE FUNCTION @extschema@.idempotency_read_distributed(source text) RETURNS SETOF record
LANGUAGE c VOLATILE PARALLEL UNSAFE
SET DateStyle = ISO
SET TimeZone = 'UTC'
AS 'MODULE_PATHNAME', 'idempotency_read_distributed_0_3';
COMMENT ON FUNCTION @extschema@.idempotency_read_distributed(text) IS
    'Internal: runs idempotency_distributed_queries() as the table owner, with the scopes that the current user was '
    'granted';

-- The library calls this function as the table owner, for idempotency_read_distributed(), and runs the queries that it
-- returns. They must apply the user's grants themselves, so the arrays list the scopes for which the user has each
-- access level. An array is NULL for all scopes. Otherwise it also contains an empty string, because the library cannot
-- pass an empty array. shows_accounts is false if the user is subject to row security on account. The owner's queries
-- cannot apply those policies, so they then omit all debits and credits.
--
-- An unknown source has no query. The builders are in view_queries.sql.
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
    WITH caller (schema, may_read, may_support, may_operate) AS (
        -- Each condition has the form k.scope = ANY ('{a,b}'), or is true for all scopes.
        SELECT e.extnamespace::regnamespace,
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(read_scopes, '')) || ')', 'true'),
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(support_scopes, '')) || ')', 'true'),
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(operate_scopes, '')) || ')', 'true')
          FROM pg_extension AS e WHERE e.extname = 'idempotency'
    )
    SELECT @extschema@.idempotency_contracts_query(c.schema)
      FROM caller AS c WHERE source = 'operation_contract'
    UNION ALL
    SELECT @extschema@.idempotency_unfinished_query(c.schema, c.may_read)
      FROM caller AS c WHERE source = 'idempotency_unfinished_attempt'
    UNION ALL
    SELECT @extschema@.idempotency_events_query(c.schema, c.may_operate)
      FROM caller AS c WHERE source = 'idempotency_attempt_events'
    UNION ALL
    SELECT @extschema@.idempotency_keys_queries(c.schema, c.may_read, c.may_support, c.may_operate, shows_accounts)
      FROM caller AS c WHERE source = 'idempotency_keys'
    UNION ALL
    -- The last two sources have no scope column, so only a user who may read all scopes gets their rows.
    SELECT @extschema@.idempotency_prepared_query(c.schema)
      FROM caller AS c WHERE source = 'idempotency_prepared_transaction' AND read_scopes IS NULL
    UNION ALL
    SELECT @extschema@.idempotency_estimate_queries(c.schema)
      FROM caller AS c WHERE source = 'idempotency_estimate' AND read_scopes IS NULL;
END;
COMMENT ON FUNCTION @extschema@.idempotency_distributed_queries(text, text[], text[], text[], bool) IS
    'Internal: queries that return the rows of a view or table for the given scopes, in forms that Citus accepts; '
    'NULL means all scopes';

-- Makes the monitoring views on this node read through idempotency_read_distributed(). It runs on each node during
-- distribute_idempotency(), and in an update of the extension that replaces a view. Running it again changes nothing.
--
-- For each pair of a view (target) and a relation whose rows it needs (source), it takes these steps:
--
-- 1. Build a query that reads the source through that function, with the source's column names, types and collations.
-- 2. If the view is the source itself, that query becomes its definition. Otherwise the view keeps its definition, in
--    which the query replaces the source's name.
--
-- Step 2 compares names as text, so quote_all_identifiers is fixed instead of depending on the session.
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
    target_name text;
    source_name text;
    columns text;
    source_query text;
    definition text;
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
        target_name := format('%s.%I', schema, target);
        source_name := format('%s.%I', schema, source);
        SELECT string_agg(format('%I %s%s', a.attname, a.atttypid::regtype,
                                 ' COLLATE ' || NULLIF(a.attcollation, 0)::regcollation), ', ' ORDER BY a.attnum)
          INTO columns
          FROM pg_attribute AS a
         WHERE a.attrelid = source_name::regclass AND a.attnum > 0 AND NOT a.attisdropped;
        source_query := format('SELECT * FROM %s.idempotency_read_distributed(%L::text) AS distributed (%s)',
                               schema, source, columns);
        IF target = source THEN
            definition := source_query;
        ELSE
            -- The pattern splits the definition into words and runs of spaces. A space in quotes does not end a word,
            -- because quoted text can contain names that the tables' owner has chosen, and must not be changed.
            SELECT string_agg(CASE w.word[1] WHEN source_name THEN '(' || source_query || ')' ELSE w.word[1] END,
                              '' ORDER BY w.n)
              INTO definition
              FROM regexp_matches(pg_get_viewdef(target_name::regclass, true),
                                  $$(?:"[^"]*"|'[^']*'|[^"' ])+| +$$, 'g') WITH ORDINALITY AS w (word, n);
        END IF;
        EXECUTE format('CREATE OR REPLACE VIEW %s WITH (security_barrier) AS %s', target_name, definition);
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_distribute_views() IS
    'Internal: redefines the views on this node to use idempotency_read_distributed(); for a superuser';
