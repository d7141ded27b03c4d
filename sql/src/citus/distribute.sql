-- Sets up a Citus cluster.

-- Lists how distribute_idempotency() distributes each table of the extension. Each row of the list below has:
--
-- - the table's name;
-- - its distribution column, or NULL for a reference table;
-- - the table with which it is colocated, which is returned earlier, to be distributed first. NULL is returned as
--   Citus's keyword none;
-- - the names of the functions whose calls Citus can delegate to its shards. All their overloads are returned.
CREATE FUNCTION @extschema@.idempotency_citus_tables() RETURNS TABLE (
    relation regclass,
    distribution_column text,
    colocate_with text,
    functions regprocedure[]
)
LANGUAGE sql STABLE PARALLEL UNSAFE ROWS 10
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- These tables are not colocated with the application's, because Citus rejects a transaction in which two roles
    -- change colocated tables.
    SELECT format('%s.%I', e.extnamespace::regnamespace, t.name)::regclass, t.distribution_column,
           COALESCE(e.extnamespace::regnamespace::text || '.' || t.colocate_with, 'none'),
           ARRAY(SELECT p.oid::regprocedure
                   FROM pg_depend AS d
                   JOIN pg_proc AS p ON d.classid = 'pg_proc'::regclass AND p.oid = d.objid
                  WHERE d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
                    AND p.proname = ANY (t.functions))
      FROM pg_extension AS e
     CROSS JOIN (VALUES
        ('account', 'account_id', NULL, '{debit_once, debit_request, consume_once}'::name[]),
        ('request_result', 'account_id', 'account', NULL),
        ('processed_message', 'message_id', NULL, NULL),
        ('idempotency_record', 'scope', NULL,
         '{run_once, run_sql_once, find_request, abandon_request, begin_attempt, renew_attempt,
          checkpoint_attempt, complete_attempt, fail_attempt, attempt_may_have_acted,
           refuse_attempt, mark_attempt_unknown, release_attempt, retry_attempt, find_attempt, reconcile_attempt}'),
        ('idempotency_attempt_history', 'scope', 'idempotency_record', NULL),
        ('accepted_message', 'subscriber', NULL, '{accept_message, accept_messages}'),
        ('accepted_position', 'subscriber', 'accepted_message', '{accept_position, accept_positions}'),
        ('idempotency_provider_secret', NULL, NULL, NULL),
        ('operation_contract', NULL, NULL, NULL),
        ('idempotency_grant_change', NULL, NULL, NULL)
           ) AS t (name, distribution_column, colocate_with, functions)
     WHERE e.extname = 'idempotency'
     ORDER BY t.colocate_with IS NOT NULL, t.name;
END;
COMMENT ON FUNCTION @extschema@.idempotency_citus_tables() IS
    'Internal: tables to distribute, in order, with the functions that run on their shards; those without a column '
    'become reference tables';

-- Runs a query of one value on every node, and returns one row for each, with that value as text. If any node fails, it
-- raises that node's error, because the set-up would be incomplete.
CREATE FUNCTION @extschema@.idempotency_query_nodes(query text) RETURNS TABLE (node text, is_worker bool, result text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 10
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    succeeded bool;
BEGIN
    FOR node, is_worker, result, succeeded IN
        SELECT format('%s:%s', n.nodename, n.nodeport), n.groupid <> 0, r.result, r.success
          FROM run_command_on_all_nodes(query) AS r JOIN pg_dist_node AS n USING (nodeid)
    LOOP
        IF NOT succeeded THEN
            RAISE object_not_in_prerequisite_state USING
                MESSAGE = format('could not set up extension "idempotency" on Citus node %s', node),
                DETAIL = result, HINT = 'Correct the problem, then call distribute_idempotency() again.';
        END IF;
        RETURN NEXT;
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_query_nodes(text) IS
    'Internal: runs a query of one value on every Citus node, each in a separate transaction; fails if any node fails';

-- Returns the SHA-256 digest of each row's text, for at most max_rows rows, or for all if that is NULL. The SET clauses
-- make equal rows print the same on every node.
CREATE FUNCTION @extschema@.idempotency_row_digests(relation regclass, max_rows int4) RETURNS text[]
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
SET IntervalStyle = postgres
SET TimeZone = 'UTC'
AS $function$
DECLARE
    digests text[];
BEGIN
    EXECUTE format($$SELECT ARRAY(SELECT encode(sha256(convert_to(format('%%s', r), 'UTF8')), 'hex')
                                   FROM %s AS r LIMIT $1)$$, relation)
       INTO digests USING max_rows;
    RETURN digests;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_row_digests(regclass, int4) IS
    'Internal: digests of the rows of a table, to compare Citus nodes';

-- Until a table is distributed, each worker has a separate local table, and distribution keeps only the coordinator's
-- rows. So distribute_idempotency() first asks each worker for the digests of its rows in those tables, and fails if
-- any row would be lost. A future reference table may have rows on a worker if the coordinator has the same rows. Any
-- other table must be empty there, so one digest is enough to reject it.
CREATE FUNCTION @extschema@.idempotency_check_worker_rows() RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH local AS MATERIALIZED (
        SELECT t.relation, t.distribution_column IS NULL AS is_reference
          FROM @extschema@.idempotency_citus_tables() AS t
         WHERE NOT @extschema@.idempotency_is_distributed(t.relation)
           -- Skip the provider secret: a worker's secret is unused if the worker has no records.
           AND t.relation <> '@extschema@.idempotency_provider_secret'::regclass
    )
    SELECT @extschema@.idempotency_raise('55000'::text,
               format(CASE WHEN t.is_reference THEN 'table %s on worker %s differs from the coordinator''s'
                           ELSE 'table %s has local rows on worker %s' END, t.relation, n.node),
               'Distribution keeps only the coordinator''s rows. Copy any rows worth keeping to the coordinator, '
               'then delete all rows of this table on the worker.'::text, NULL::text)
      FROM local AS t
     CROSS JOIN LATERAL @extschema@.idempotency_query_nodes(
         format('SELECT %s(%L::pg_catalog.regclass, %L::pg_catalog.int4)',
               '@extschema@.idempotency_row_digests(regclass, int4)'::regprocedure::regproc, t.relation,
               CASE WHEN NOT t.is_reference THEN 1 END)) AS n
     WHERE n.is_worker
       -- The worker has a row that is not among the allowed ones.
       AND NOT n.result::text[] <@
           CASE WHEN t.is_reference THEN @extschema@.idempotency_row_digests(t.relation, NULL::int4) ELSE '{}' END;
END;
COMMENT ON FUNCTION @extschema@.idempotency_check_worker_rows() IS
    'Internal: raises an error if distributing the tables would discard rows that a Citus worker stores locally';

-- distribute_idempotency() runs this function on every node, before it distributes the tables. owner is the role that
-- owns the tables on the coordinator. The commands run in order and on this node only, which is why DDL propagation is
-- off.
--
-- The functions that Citus can delegate get the planner support function idempotency_plan_call(), which prevents the
-- delegation of a call that depends on its transaction or session.
CREATE FUNCTION @extschema@.idempotency_prepare_node(owner regrole) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET citus.enable_ddl_propagation = off
BEGIN ATOMIC
    -- The objects that belong to the extension.
    WITH member AS (
        SELECT d.classid, d.objid
          FROM pg_extension AS e
          JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
         WHERE e.extname = 'idempotency'
    )
    SELECT @extschema@.idempotency_execute(ARRAY(
        -- Restore the table owner, because Citus creates the extension on a new node as a superuser.
        SELECT format('ALTER TABLE %s OWNER TO %s', c.oid::regclass, owner)
          FROM member AS m JOIN pg_class AS c ON m.classid = 'pg_class'::regclass AND c.oid = m.objid
         WHERE c.relkind = 'r' AND c.relowner <> owner::oid
        UNION ALL
        -- The table owner needs EXECUTE on trigger functions, because the rebalancer creates a shard's triggers as that
        -- role.
        SELECT format('GRANT EXECUTE ON FUNCTION %s TO %s', p.oid::regprocedure, owner)
          FROM member AS m JOIN pg_proc AS p ON m.classid = 'pg_proc'::regclass AND p.oid = m.objid
         WHERE p.prorettype = 'trigger'::regtype
        UNION ALL
        -- Drop the foreign key: account_id is not in the primary key of processed_message, so that table cannot be
        -- colocated with account.
        SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', c.conrelid::regclass, c.conname)
          FROM member AS m JOIN pg_constraint AS c ON m.classid = 'pg_class'::regclass AND c.conrelid = m.objid
         WHERE c.conname = 'processed_message_account_id_fkey'
        UNION ALL
        SELECT format('ALTER FUNCTION %s SUPPORT %s', f,
                      '@extschema@.idempotency_plan_call(internal)'::regprocedure::regproc)
          FROM @extschema@.idempotency_citus_tables() AS t CROSS JOIN LATERAL unnest(t.functions) AS f
        UNION ALL
        -- These functions are called by name, because the install script creates them after this one.
        SELECT format('SELECT %1$s.idempotency_sync_owner(), %1$s.idempotency_distribute_views()',
                      e.extnamespace::regnamespace)
          FROM pg_extension AS e WHERE e.extname = 'idempotency'));
END;
COMMENT ON FUNCTION @extschema@.idempotency_prepare_node(regrole) IS
    'Internal: adapts owners, privileges, functions and views on this Citus node; for a superuser';

-- distribute_idempotency() runs this function on the coordinator, after it has prepared the nodes. It can run again, as
-- after an update of the extension. The steps are:
--
-- 1. Make each table a distributed table or a reference table, unless it already is one. In pg_dist_partition, a
--    distributed table has a partkey, and a reference table has the repmodel 't'.
-- 2. Create the provider secret's trigger again, so that Citus also creates it on the shards.
-- 3. Remove the rows that remain in the coordinator's local files. If delegate_calls is true, also tell Citus to run
--    each function on the node that stores its key.
--
-- client_min_messages hides Citus's notices about these steps. The sequential mode uses one connection per node,
-- because Citus rejects changes to functions and reference tables after a parallel command in the same transaction.
CREATE FUNCTION @extschema@.idempotency_distribute_tables(schema regnamespace, delegate_calls bool) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning
AS $function$
DECLARE
    tables CONSTANT text := format('SELECT * FROM %s.idempotency_citus_tables()', schema);
    t record;
BEGIN
    -- The extension's triggers change no other distributed table, so they are safe on shards.
    SET LOCAL citus.enable_unsafe_triggers = on;
    SET LOCAL citus.multi_shard_modify_mode = sequential;
    FOR t IN EXECUTE tables LOOP
        IF NOT EXISTS (SELECT FROM pg_dist_partition AS p
                       WHERE p.logicalrelid = t.relation AND (p.partkey IS NOT NULL OR p.repmodel = 't')) THEN
            IF t.distribution_column IS NULL THEN
                PERFORM create_reference_table(t.relation);
            ELSE
                PERFORM create_distributed_table(t.relation, t.distribution_column, colocate_with => t.colocate_with);
            END IF;
        END IF;
    END LOOP;
    -- An update of the extension adds this trigger to the table, but not to an existing shard.
    FOR t IN SELECT g.tgname, g.tgrelid::regclass AS relation, pg_get_triggerdef(g.oid) AS definition
               FROM pg_trigger AS g
              WHERE g.tgrelid = format('%s.idempotency_provider_secret', schema)::regclass
                AND g.tgname = 'idempotency_provider_secret_loaded'
    LOOP
        EXECUTE replace(t.definition, 'CREATE TRIGGER', 'CREATE OR REPLACE TRIGGER');
        EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', t.relation, t.tgname);
    END LOOP;
    FOR t IN EXECUTE tables LOOP
        -- Citus leaves a copy of the rows in the coordinator's files, where forget_scope() cannot erase it.
        IF pg_relation_size(t.relation) > 0 THEN
            PERFORM truncate_local_data_after_distributing_table(t.relation);
        END IF;
        IF delegate_calls THEN
            PERFORM create_distributed_function(f, t.distribution_column, colocate_with => t.relation::text)
               FROM unnest(t.functions) AS f;
        END IF;
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_distribute_tables(regnamespace, bool) IS
    'Internal: distributes the tables and functions that idempotency_citus_tables() lists; for a superuser';

-- The workers can lack grants that were made before the tables were distributed, or have others. So at its end,
-- distribute_idempotency() calls this function on the coordinator. It sends two kinds of change to all nodes, through
-- idempotency_grant_change, whose lock keeps other grants and revocations out until the commit:
--
-- 1. A revocation of all access, for each role that has a grant on any node. Its access is NULL, so it is sorted first.
-- 2. Each of the coordinator's grants.
CREATE FUNCTION @extschema@.idempotency_copy_grants(schema regnamespace) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    grants CONSTANT text := format(
        '%s.idempotency_grant AS g '
        'JOIN pg_catalog.pg_roles AS r ON r.oid OPERATOR(pg_catalog.=) g.role::pg_catalog.oid',
        schema);
    change record;
BEGIN
    EXECUTE format('LOCK TABLE %s.idempotency_grant_change IN EXCLUSIVE MODE', schema);
    -- Revokes every grant that any node has, then repeats the coordinator's.
    FOR change IN EXECUTE format($$
        SELECT r.rolname, g.access, g.scopes, g.scope_setting FROM %s
         UNION
        SELECT unnest(n.result::name[]), NULL, NULL, NULL FROM %s.idempotency_query_nodes($1) AS n
         ORDER BY access NULLS FIRST$$, grants, schema) USING format('SELECT ARRAY(SELECT r.rolname FROM %s)', grants)
    LOOP
        EXECUTE format('INSERT INTO %s.idempotency_grant_change VALUES (%L, %L, %L, %L)',
                       schema, change.rolname, change.access, change.scopes, change.scope_setting);
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_copy_grants(regnamespace) IS
    'Internal: replaces the grants of all Citus workers with those of the coordinator; for the owner of the tables';

-- A superuser calls this procedure on the coordinator: to set up a cluster, after adding a node, and after updating the
-- extension. It runs four transactions, and can be called again if one of them fails:
--
-- 1. Check the caller and the cluster, and that no worker has rows that would be lost.
-- 2. Prepare every node, and copy the existing reference tables to the nodes that lack them. The mode block_writes
--    copies them under a lock, so it needs no logical replication.
-- 3. Distribute the tables and functions.
-- 4. As the table owner, copy the coordinator's grants to the workers, and create the provider secret. READ COMMITTED
--    lets the copy see the grants that commit while it waits for its lock.
CREATE PROCEDURE @extschema@.distribute_idempotency(delegate_calls bool DEFAULT true)
LANGUAGE plpgsql
AS $procedure$
DECLARE
    schema pg_catalog.regnamespace;
    owner pg_catalog.regrole;
BEGIN
    SET LOCAL search_path = pg_catalog, pg_temp;
    IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'extension "citus" is not installed in this database',
            HINT = 'distribute_idempotency() is only needed on a Citus cluster.';
    END IF;
    SELECT c.relnamespace, c.relowner INTO schema, owner
      FROM pg_extension AS e JOIN pg_class AS c ON c.relnamespace = e.extnamespace
     WHERE e.extname = 'idempotency' AND c.relname = 'idempotency_grant';
    IF delegate_calls IS NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'delegate_calls must not be null';
    ELSIF NOT (SELECT r.rolsuper FROM pg_roles AS r WHERE r.rolname = CURRENT_USER) THEN
        RAISE insufficient_privilege USING MESSAGE = 'must be superuser to distribute extension "idempotency"';
    ELSIF (SELECT g.groupid FROM pg_dist_local_group AS g) <> 0 THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = 'distribute_idempotency() must be called on the coordinator';
    ELSIF NOT EXISTS (SELECT FROM pg_dist_node AS n WHERE n.groupid = 0) THEN
        -- An unregistered coordinator has no copy of the reference tables, and would miss changes to contracts and
        -- grants.
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the coordinator is not registered as a Citus node',
            HINT = 'Call citus_set_coordinator_host() first.';
    ELSIF NOT (SELECT r.rolcanlogin FROM pg_roles AS r WHERE r.oid = owner::oid) THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('role %s, which owns the tables, cannot log in', owner),
            HINT = format('Citus connects to other nodes as this role. Run ALTER ROLE %s LOGIN.', owner);
    END IF;
    EXECUTE format('SELECT %s.idempotency_check_worker_rows()', schema);
    -- The next step uses separate connections, which must not wait for this session's locks.
    COMMIT;

    SET LOCAL search_path = pg_catalog, pg_temp;
    EXECUTE format('SELECT FROM %s.idempotency_query_nodes($1)', schema)
      USING format('SELECT %s.idempotency_prepare_node(%L::pg_catalog.regrole)', schema, owner);
    PERFORM replicate_reference_tables('block_writes');
    COMMIT;

    SET LOCAL search_path = pg_catalog, pg_temp;
    -- Check again, because a worker may have accepted a call since the first check.
    EXECUTE format('SELECT %s.idempotency_check_worker_rows()', schema);
    EXECUTE format('SELECT %s.idempotency_distribute_tables($1, $2)', schema) USING schema, delegate_calls;
    COMMIT;

    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL search_path = pg_catalog, pg_temp;
    EXECUTE format('SET LOCAL ROLE %s', owner);
    EXECUTE format('SELECT %s.idempotency_copy_grants($1)', schema) USING schema;
    -- Create the secret now: writing a reference table needs every node, which the first attempt should not depend on.
    EXECUTE format('SELECT %s.create_provider_secret()', schema);
    COMMIT;
END
$procedure$;
COMMENT ON PROCEDURE @extschema@.distribute_idempotency(bool) IS
    'Distributes the tables and functions over a Citus cluster, and gives every node the same owner and grants; call '
    'it again after adding a node or updating the extension. Errors: 42501 not a superuser, 55000 Citus is not '
    'installed or a worker has local rows, 2D000 inside a transaction block';
