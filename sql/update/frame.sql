-- Updates a database to @version@. The result equals a fresh installation, including comments and privileges.
\echo Use "ALTER EXTENSION idempotency UPDATE TO '@version@'" to load this file. \quit

-- As in the install script, unqualified names are those of the system.
SET LOCAL search_path = pg_catalog, pg_temp;

-- The schema's owner could rename it while this script waits for a lock, and create other functions under its name.
-- The row lock prevents that until the transaction ends.
DO $do$
BEGIN
    PERFORM FROM pg_extension AS e JOIN pg_namespace AS n ON n.oid = e.extnamespace
      WHERE e.extname = 'idempotency' AND n.oid = '@extschema@'::regnamespace
        AND n.nspname = (parse_ident('@extschema@'))[1]
        FOR KEY SHARE OF n;
    IF NOT FOUND THEN
        RAISE object_in_use USING MESSAGE = 'schema @extschema@ was changed concurrently',
            HINT = 'Run the command again in a new transaction.';
    END IF;
END
$do$;

-- Citus runs this script on every node, so the individual statements must not be propagated.
SELECT set_config('idempotency_update.ddl_propagation', current_setting('citus.enable_ddl_propagation'), true),
       set_config('citus.enable_ddl_propagation', 'off', true)
  FROM pg_extension WHERE extname = 'citus';

DO $do$
BEGIN
    CREATE FUNCTION @extschema@.idempotency_is_loaded() RETURNS void
    LANGUAGE c AS 'MODULE_PATHNAME', @new_symbol@;
    DROP FUNCTION @extschema@.idempotency_is_loaded();
EXCEPTION WHEN undefined_function THEN
    RAISE EXCEPTION USING ERRCODE = 'object_not_in_prerequisite_state',
        MESSAGE = 'this session has the library of an earlier version of "idempotency"',
        HINT = 'Update from a new session. If idempotency is in shared_preload_libraries, restart the server first.';
END
$do$;

-- Application transactions lock these relations in any order, and one of them could be the victim of a deadlock. So
-- only the first lock is awaited in full; if another is busy, all are released and that one is taken first.
DO $do$
DECLARE
    caller_timeout CONSTANT text := current_setting('lock_timeout');
    command text;
    commands text[] := ARRAY[
@locks@
    ];
BEGIN
    FOR try IN 1..100 LOOP
        BEGIN
            FOREACH command IN ARRAY commands LOOP
                EXECUTE command;
                PERFORM set_config('lock_timeout', '100ms', true);
            END LOOP;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF command = commands[1] OR try = 100 THEN
                RAISE;
            END IF;
            commands := command || array_remove(commands, command);
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', caller_timeout, true);
END
$do$;

-- The statements below run as superuser, and must not meet another role's code. Such code could be in a function that
-- the role owns, in the casts, constraints and overloads for a column's changed type, or in a partition key. The locks
-- keep the tables as they were checked. Catalog functions see that state even if the transaction's snapshot is older.
DO $do$
DECLARE
    relation text;
    is_altered bool;
    columns text[];
    name text;
    released_type regtype;
    type regtype;
    problem text;
BEGIN
    FOR relation, is_altered, columns IN VALUES
@columns@
    LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', relation);
        IF is_altered AND pg_get_partkeydef(relation::regclass) IS NOT NULL THEN
            problem := format('table %s is partitioned', relation);
        END IF;
        FOR name, released_type IN SELECT columns[n][1], columns[n][2] FROM generate_subscripts(columns, 1) AS n LOOP
            BEGIN
                -- Fails if the column is missing. The next statement would then call a function of that name.
                PERFORM has_column_privilege(relation, name, 'SELECT');
                EXECUTE format('SELECT pg_typeof((NULL::%s).%I)', relation, name) INTO type;
                IF type <> released_type THEN
                    problem := format('column "%s" of table %s has type %s instead of %s', name, relation, type,
                                      released_type);
                END IF;
            EXCEPTION WHEN undefined_column THEN
                problem := format('column "%s" of table %s is missing', name, relation);
            END;
        END LOOP;
    END LOOP;
    -- One function stands for all, since REASSIGN OWNED moves them together. It also ties the table to its row type.
    IF NOT EXISTS (
        SELECT FROM pg_proc AS p JOIN pg_roles AS r ON r.oid = p.proowner AND r.rolsuper
         WHERE p.oid = to_regprocedure('@extschema@.idempotency_check_contract(@extschema@.operation_contract)')
    ) THEN
        problem := 'its functions do not belong to a superuser, or table operation_contract was replaced';
    END IF;
    IF problem IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot update extension "idempotency": ' || problem,
            HINT = 'Undo that change and repeat the update, or restore a dump into a new database.';
    END IF;
END
$do$;

-- Remembers the existing objects, to find the new ones at the end.
SELECT set_config('idempotency_update.members', array_agg(concat(d.classid, '/', d.objid))::text, true)
  FROM pg_extension AS e
  JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
 WHERE e.extname = 'idempotency';

-- CREATE OR REPLACE removes a function's planner support, which keeps Citus from delegating a call unsafely.
SELECT set_config('idempotency_update.support',
                  COALESCE(array_agg(format('ALTER FUNCTION %s SUPPORT %s', p.oid::regprocedure, p.prosupport)),
                           '{}')::text, true)
  FROM pg_proc AS p JOIN pg_roles AS r ON r.oid = p.proowner AND r.rolsuper
 WHERE p.prosupport = to_regprocedure('@extschema@.idempotency_plan_call(internal)');

@steps@

SELECT @extschema@.idempotency_execute(current_setting('idempotency_update.support')::text[]);

-- On a Citus cluster, replaced views must read the shards as the table owner again.
SELECT @extschema@.@distribute_views@()
 WHERE @extschema@.idempotency_is_distributed('@extschema@.idempotency_grant_change'::regclass);

-- The owner may have altered or replaced a released table, so missing objects are skipped.
DO $do$
DECLARE
    command text;
BEGIN
    FOREACH command IN ARRAY ARRAY[
@table_comments@
    ]::text[] LOOP
        BEGIN
            EXECUTE command;
        EXCEPTION WHEN undefined_table OR undefined_column OR undefined_object OR wrong_object_type THEN
            NULL;
        END;
    END LOOP;
END
$do$;

-- New objects get the owners and privileges of a fresh installation, regardless of who runs the update and of default
-- privileges. Only the table owner gets privileges here: pg_dump omits grants that an extension script makes, so the
-- owner runs idempotency_sync_grants() after the update.
DO $do$
DECLARE
    table_owner CONSTANT regrole :=
        (SELECT c.relowner FROM pg_class AS c WHERE c.oid = '@extschema@.idempotency_grant'::regclass);
    function_owner CONSTANT regrole :=
        (SELECT c.relowner FROM pg_class AS c WHERE c.oid = '@extschema@.idempotency_keys'::regclass);
    object record;
    grantee oid;
BEGIN
    FOR object IN
        SELECT o.*
          FROM pg_extension AS e
          JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
         CROSS JOIN LATERAL (
               SELECT concat('ROUTINE ', p.oid::regprocedure), p.proowner,
                      COALESCE(p.proacl, acldefault('f', p.proowner)), function_owner,
                      CASE WHEN p.prorettype <> 'trigger'::regtype THEN 'EXECUTE' END
                 FROM pg_proc AS p
                WHERE d.classid = 'pg_proc'::regclass AND p.oid = d.objid
                UNION ALL
               SELECT concat('TABLE ', c.oid::regclass), c.relowner, c.relacl,
                      CASE c.relkind WHEN 'v' THEN function_owner ELSE table_owner END,
                      CASE c.relkind WHEN 'v' THEN 'SELECT' END
                 FROM pg_class AS c
                WHERE d.classid = 'pg_class'::regclass AND c.oid = d.objid
                UNION ALL
               SELECT concat('TYPE ', t.oid::regtype), t.typowner, NULL, function_owner, NULL
                 FROM pg_type AS t JOIN pg_class AS c ON c.oid = t.typrelid AND c.relkind = 'c'
                WHERE d.classid = 'pg_type'::regclass AND t.oid = d.objid
               ) AS o (name, creator, acl, owner, privilege)
         WHERE e.extname = 'idempotency'
           AND concat(d.classid, '/', d.objid) <> ALL (current_setting('idempotency_update.members')::text[])
           -- The extension's owner can add their own objects to it. Those must not pass to a superuser.
           AND pg_get_userbyid(o.creator) = CURRENT_USER
    LOOP
        EXECUTE format('ALTER %s OWNER TO %s', object.name, object.owner);
        FOR grantee IN
            SELECT DISTINCT a.grantee FROM aclexplode(object.acl) AS a
             WHERE a.grantee NOT IN (object.creator, object.owner)
        LOOP
            EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', object.name,
                           CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END);
        END LOOP;
        IF object.privilege IS NOT NULL THEN
            EXECUTE format('GRANT %s ON %s TO %s WITH GRANT OPTION', object.privilege, object.name, table_owner);
        END IF;
    END LOOP;
END
$do$;

SELECT set_config('citus.enable_ddl_propagation', current_setting('idempotency_update.ddl_propagation'), true)
  FROM pg_extension WHERE extname = 'citus';
