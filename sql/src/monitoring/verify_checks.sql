-- The scans and catalog checks that verify_idempotency() calls.

CREATE FUNCTION @extschema@.idempotency_table_changes() RETURNS TABLE (
    table_name text,
    change text
)
LANGUAGE c VOLATILE PARALLEL UNSAFE ROWS 5
AS 'MODULE_PATHNAME', 'idempotency_table_changes_0_1';
COMMENT ON FUNCTION @extschema@.idempotency_table_changes() IS
    'Internal: how the tables differ from those that were installed, for verify_idempotency()';

-- Counts the invalid rows of one table for verify_idempotency(). records is the table, key lists the columns of its
-- primary key, and each of the conditions is an SQL expression on a row r. The result has one count for each condition,
-- followed by the number of keys that occur more than once. Index scans are disabled, because a damaged index could
-- hide rows.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_count_rows(
    records regclass,
    key text,
    conditions text[]
) RETURNS int8[]
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_indexscan = off
SET enable_indexonlyscan = off
SET enable_bitmapscan = off
AS $function$
DECLARE
    aggregates pg_catalog.text;
    counted pg_catalog.int8[];
    number pg_catalog.int8;
BEGIN
    -- One scan counts the rows for all conditions, except those that search a second table with NOT EXISTS.
    SELECT string_agg(format('count(*) FILTER (WHERE %s)', s.condition), ', ' ORDER BY c.n) INTO aggregates
      FROM unnest(conditions) WITH ORDINALITY AS c (condition, n),
           LATERAL (SELECT CASE WHEN starts_with(c.condition, 'NOT EXISTS') THEN 'false'
                                ELSE c.condition END) AS s (condition);
    EXECUTE format('SELECT ARRAY[%s] FROM %s AS r', aggregates, records) INTO counted;

    -- Those get a statement each, because only a condition in WHERE is planned as a join.
    FOR i IN 1 .. cardinality(conditions) LOOP
        CONTINUE WHEN NOT starts_with(conditions[i], 'NOT EXISTS');
        EXECUTE format('SELECT count(*) FROM %s AS r WHERE %s', records, conditions[i]) INTO number;
        counted[i] := number;
    END LOOP;

    EXECUTE format('SELECT count(*) FROM (SELECT 1 FROM %s GROUP BY %s HAVING count(*) > 1) AS k', records, key)
       INTO number;
    RETURN array_append(counted, number);
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_count_rows(regclass, text, text[]) IS
    'Internal: number of rows that meet each condition, and of duplicate keys, read without indexes, for '
    'verify_idempotency()';

-- Returns the ctids of the rows of the table records that meet condition, which is the predicate of a partial index, or
-- true. The settings force a sequential scan. verify_idempotency() reports an index as damaged if
-- idempotency_places_by_index() misses any of these rows.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_places_by_table(
    records regclass,
    condition text
) RETURNS SETOF tid
LANGUAGE plpgsql STABLE PARALLEL UNSAFE ROWS 100000
SET search_path = pg_catalog, pg_temp
SET enable_indexscan = off
SET enable_indexonlyscan = off
SET enable_bitmapscan = off
AS $function$
BEGIN
    RETURN QUERY EXECUTE pg_catalog.format('SELECT r.ctid FROM %s AS r WHERE %s', records, condition);
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_places_by_table(regclass, text) IS
    'Internal: row identifiers that a scan of the table finds, for verify_idempotency()';

-- The counterpart of idempotency_places_by_table(): a ctid that is missing here has no entry in the index. key lists
-- the columns of the index to check. With sequential scans and sorting disabled, ORDER BY makes the planner use that
-- index.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_places_by_index(
    records regclass,
    condition text,
    key text
) RETURNS SETOF tid
LANGUAGE plpgsql STABLE PARALLEL UNSAFE ROWS 100000
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_sort = off
AS $function$
BEGIN
    RETURN QUERY EXECUTE pg_catalog.format('SELECT r.ctid FROM %s AS r WHERE %s ORDER BY %s', records, condition, key);
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_places_by_index(regclass, text, text) IS
    'Internal: row identifiers that a scan of the index finds, for verify_idempotency()';

-- verify_idempotency() is shared by both editions, but only the extension stores grants in tables, so they are listed
-- here. key names the columns of the primary key. is_scanned says whether the table's rows are checked too, which is
-- unnecessary for idempotency_grant_change, because it is always empty.
-- The SQL edition has its own version.
CREATE FUNCTION @extschema@.idempotency_grant_tables(OUT records regclass, OUT key text, OUT is_scanned bool)
RETURNS SETOF record
LANGUAGE sql STABLE PARALLEL SAFE ROWS 2
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    VALUES ('@extschema@.idempotency_grant'::regclass, 'role, access', true),
           ('@extschema@.idempotency_grant_change'::regclass, 'role', false);
END;
COMMENT ON FUNCTION @extschema@.idempotency_grant_tables() IS
    'Internal: tables that store grants, with their primary keys, for verify_idempotency()';

-- The checks of verify_idempotency() that depend on how the edition is installed. Each branch of the UNION ALL reports
-- one kind of problem, with a statement that repairs it:
--
-- 1. The tables' owner never received an owner's privileges, and it or another role is locked out.
-- 2. Otherwise, a role has a row in idempotency_grant, but lacks an SQL privilege that its access level includes.
-- 3. A trigger that announces changed grants or contracts does not always fire.
-- 4. pg_dump would omit a table's rows.
-- 5. pg_dump would omit a policy on account, but keep the privileges that it limits.
--
-- The CTE held has the privileges that roles have on the extension's objects, and incomplete has the grants for which
-- one is missing.
-- The SQL edition has its own version.
CREATE FUNCTION @extschema@.idempotency_installation_problems()
RETURNS TABLE (table_name text, problem text, rows int8, next_statement text)
LANGUAGE sql STABLE PARALLEL UNSAFE ROWS 5
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH owner AS (
        SELECT c.relowner::regrole AS role, r.rolsuper AS is_superuser, c.relnamespace::regnamespace AS schema
          FROM pg_class AS c JOIN pg_roles AS r ON r.oid = c.relowner
         WHERE c.oid = '@extschema@.idempotency_grant'::regclass
    ), held AS MATERIALIZED (
        SELECT a.grantee, o.privilege FROM @extschema@.idempotency_object() AS o, aclexplode(o.acl) AS a
    ), incomplete AS MATERIALIZED (
        SELECT DISTINCT d.role, d.access
          FROM (SELECT g.role::oid, l.access, l.privilege
                  FROM @extschema@.idempotency_grant AS g
                  JOIN @extschema@.idempotency_privilege() AS l ON l.access = g.access
                -- Unlike an anti-join, EXCEPT never becomes a nested loop when the table has no statistics.
                EXCEPT
                SELECT h.grantee, l.access, l.privilege
                  FROM held AS h JOIN @extschema@.idempotency_privilege() AS l USING (privilege)) AS d
          JOIN pg_roles AS r ON r.oid = d.role
         -- The tables' owner needs no access level.
         WHERE d.role <> (SELECT o.role::oid FROM owner AS o)
    ), new_owner AS (
        -- REASSIGN OWNED transfers the tables, but not the grant option. A superuser can do without that option, until
        -- DROP OWNED removes the privileges that the old owner had granted. Only a function that every release has is
        -- tested, because an update gives the current owner the option on new functions.
        SELECT o.role, o.schema,
               @extschema@.idempotency_is_distributed('@extschema@.idempotency_grant_change'::regclass) AS is_on_citus
          FROM owner AS o JOIN pg_proc AS p ON p.oid = '@extschema@.idempotency_sync_grants()'::regprocedure
         WHERE NOT EXISTS (SELECT FROM aclexplode(p.proacl) AS a WHERE a.grantee = o.role::oid AND a.is_grantable)
           AND (EXISTS (SELECT FROM incomplete)
                OR NOT has_function_privilege(o.role::oid, p.oid, 'EXECUTE WITH GRANT OPTION'::text))
    )
    -- idempotency_sync_owner() would restore access too. But on PostgreSQL 15, the old owner would remain in the
    -- objects' initial privileges, and later dumps would fail to restore.
    SELECT 'idempotency_grant',
           concat(o.role, ' owns the tables, but lacks the privileges of an owner, as after REASSIGN OWNED',
                  CASE WHEN o.is_on_citus THEN '; follow the manual''s steps for a new owner on Citus' END), NULL,
           CASE WHEN NOT o.is_on_citus
                THEN format('SELECT %s.idempotency_set_owner(%L::regrole);', o.schema, o.role) END
      FROM new_owner AS o
    UNION ALL
    -- Privileges can be missing after a restore without privileges, and after an update of the extension.
    SELECT 'idempotency_grant',
           concat('the role lacks privileges that the grant gives',
                  -- A superuser's plain restore takes over the tables, and leaves the other roles without any
                  -- privilege. idempotency_sync_grants() would then remove this row, but leave the former owner without
                  -- access.
                  CASE WHEN bool_or(o.is_superuser AND g.role NOT IN (SELECT h.grantee FROM held AS h))
                       THEN '; if a restore has changed the tables'' owner, call idempotency_set_owner() instead of '
                            'idempotency_sync_grants()'
                       END),
           count(*), format('SELECT %s;', '@extschema@.idempotency_sync_grants()'::regprocedure)
      FROM incomplete AS g, owner AS o
    HAVING count(*) > 0 AND NOT EXISTS (SELECT FROM new_owner)
    UNION ALL
    -- Without these triggers, open sessions keep their cached grants and contracts. A plain ENABLE TRIGGER is not
    -- enough for changes that arrive by logical replication. In tgenabled, A means ENABLE ALWAYS, and D disabled.
    SELECT c.relname::text, format('trigger "%s" is %s', t.tgname,
               CASE t.tgenabled WHEN 'D' THEN 'disabled' ELSE 'not set to ENABLE ALWAYS' END), NULL,
           format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I;', c.oid::regclass, t.tgname)
      FROM pg_extension AS e
      JOIN pg_class AS c ON c.relnamespace = e.extnamespace
      JOIN pg_trigger AS t ON t.tgrelid = c.oid
     WHERE e.extname = 'idempotency' AND t.tgenabled <> 'A'
       AND t.tgname ~ '^idempotency_(grant|contract)_(changed|truncated|change_received)$'
    UNION ALL
    -- pg_dump includes the rows of an extension's table only if extconfig lists it, and ALTER EXTENSION DROP TABLE
    -- removes it from that list.
    SELECT c.relname::text, 'pg_dump leaves its rows out', NULL,
           -- This repairs only an ordinary table (r). The rows of a partitioned table (p) are dumped with its
           -- partitions.
           CASE WHEN c.relkind = 'r' THEN format(
               'UPDATE pg_extension SET extconfig = array_append(extconfig, %L::regclass::oid), '
               'extcondition = array_append(extcondition, '''') WHERE extname = ''idempotency'';', c.oid::regclass) END
      FROM pg_extension AS e
      JOIN pg_class AS c ON c.relnamespace = e.extnamespace
     WHERE e.extname = 'idempotency'
       AND c.relname = ANY (ARRAY[
               'account', 'request_result', 'processed_message', 'accepted_message', 'accepted_position',
               'idempotency_record', 'idempotency_attempt_history', 'idempotency_provider_secret', 'idempotency_grant',
               'operation_contract'])
       AND (c.relkind = 'p' OR c.oid <> ALL (COALESCE(e.extconfig, '{}')))
    UNION ALL
    -- There is no statement, because a policy's condition can have another meaning in the replacement.
    SELECT 'account',
           format('a dump omits policy "%s", so after a restore its roles can use every account; replace it with a '
                  'view and a function, as the manual shows under "Row-level security on account"', p.polname),
           NULL, NULL
      FROM pg_policy AS p
     WHERE p.polrelid = '@extschema@.account'::regclass;
END;
COMMENT ON FUNCTION @extschema@.idempotency_installation_problems() IS
    'Internal: missing privileges, disabled triggers, and rows and policies that are not dumped, for '
    'verify_idempotency()';
