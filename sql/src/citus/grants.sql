-- Applies grants to all nodes of a Citus cluster.

-- The table of grants cannot be a reference table, because a role has a different OID on each node. Commands that are
-- sent with run_command_on_all_nodes() would survive a rollback. So changes go through this reference table, whose
-- trigger runs on every node in one distributed transaction.
CREATE TABLE @extschema@.idempotency_grant_change (
    role text COLLATE "C" NOT NULL,
    access text COLLATE "C",
    scopes text[] COLLATE "C",
    scope_setting text COLLATE "C",
    CONSTRAINT idempotency_grant_change_pkey PRIMARY KEY (role)
);
COMMENT ON TABLE @extschema@.idempotency_grant_change IS
    'Internal: carries grants and revocations to all Citus nodes; always empty';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.role IS 'Name of the role';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.access IS 'Access level; NULL revokes all levels';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.scopes IS 'As in idempotency_grant; NULL in a revocation';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.scope_setting IS 'As in idempotency_grant; NULL in a revocation';
COMMENT ON CONSTRAINT idempotency_grant_change_pkey ON @extschema@.idempotency_grant_change IS
    'The Citus rebalancer requires a replica identity';
COMMENT ON INDEX @extschema@.idempotency_grant_change_pkey IS 'Replica identity';

-- Runs on every node for each row that is inserted into idempotency_grant_change. It looks the role up by name, and
-- stores the grant or revocation on this node. A grant, which has scopes or a scope setting, also needs USAGE on the
-- schema. DDL propagation is off, because each node runs its own GRANT and REVOKE commands. The row is discarded, so
-- the table stays empty.
CREATE FUNCTION @extschema@.idempotency_apply_grant_change() RETURNS trigger
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET citus.enable_ddl_propagation = off
AS $function$
BEGIN
    EXECUTE format('SELECT %I.idempotency_store_grant($1, $2, $3, $4)', TG_TABLE_SCHEMA)
      USING quote_ident(NEW.role)::regrole, NEW.access, NEW.scopes, NEW.scope_setting;
    IF NEW.scopes IS NOT NULL OR NEW.scope_setting IS NOT NULL THEN
        EXECUTE format('SELECT %I.idempotency_grant_usage($1)', TG_TABLE_SCHEMA) USING quote_ident(NEW.role)::regrole;
    END IF;
    RETURN NULL;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_apply_grant_change() IS
    'Internal: trigger that applies a grant or revocation to this node, and discards the row';

CREATE TRIGGER idempotency_grant_change_received
    BEFORE INSERT ON @extschema@.idempotency_grant_change
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_apply_grant_change();
ALTER TABLE @extschema@.idempotency_grant_change ENABLE ALWAYS TRIGGER idempotency_grant_change_received;
COMMENT ON TRIGGER idempotency_grant_change_received ON @extschema@.idempotency_grant_change IS
    'Applies the change to this node';

-- Returns whether Citus manages a table, which includes reference tables. pg_dist_partition exists only with Citus.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_is_distributed(relation regclass) RETURNS bool
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
        RETURN false;
    END IF;
    RETURN EXISTS (SELECT FROM pg_dist_partition AS p WHERE p.logicalrelid = relation);
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_is_distributed(regclass) IS
    'Internal: whether Citus stores the rows of a table in shards';

-- grant_idempotency() and revoke_idempotency() call this function first. If it returns false, they store the change on
-- this server themselves. For a revocation, scopes and scope_setting are NULL. The steps are:
--
-- 1. Return false if there is no Citus, or the role has been dropped.
-- 2. Return false if no table of the extension is distributed yet. Such a table has a partkey, its distribution column.
-- 3. Raise an error if DDL propagation is off, because the caller has asked for a change that the other nodes miss.
-- 4. Raise an error if an active node has no copy of idempotency_grant_change, because it would miss the change.
-- 5. Insert the change into that table, whose trigger applies it on every node.
CREATE FUNCTION @extschema@.idempotency_propagate_grant(
    role regrole, access text, scopes text[], scope_setting text
) RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    role_name CONSTANT text := (SELECT r.rolname FROM pg_roles AS r WHERE r.oid = role::oid);
    changes regclass;
    node text;
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NULL OR role_name IS NULL THEN
        RETURN false;
    END IF;
    -- Until a table is distributed, each node is a separate installation.
    SELECT format('%s.idempotency_grant_change', e.extnamespace::regnamespace) INTO changes
      FROM pg_extension AS e
      JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
      JOIN pg_dist_partition AS p ON d.classid = 'pg_class'::regclass AND p.logicalrelid = d.objid
     WHERE e.extname = 'idempotency' AND p.partkey IS NOT NULL
     LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    IF current_setting('citus.enable_ddl_propagation') = 'off' THEN
        -- run_command_on_all_nodes() visits each node itself. It would also turn the error into a row that is easily
        -- overlooked, and nothing would be revoked.
        IF starts_with(current_setting('application_name'), 'citus_run_command') THEN
            RETURN false;
        END IF;
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = 'cannot change grants while citus.enable_ddl_propagation is off',
            HINT = 'Turn that setting on, so that the change reaches all Citus nodes.';
    END IF;
    SELECT min(format('%s:%s', n.nodename, n.nodeport)) INTO node
      FROM pg_dist_node AS n
     WHERE n.isactive AND n.noderole = 'primary'
       AND NOT EXISTS (SELECT FROM pg_dist_shard AS s JOIN pg_dist_placement AS p USING (shardid)
                        WHERE s.logicalrelid = changes AND p.groupid = n.groupid);
    IF node IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = format('cannot change grants on Citus node %s', node),
            HINT = 'Run CALL distribute_idempotency() on the coordinator first.';
    END IF;
    -- Makes all nodes apply concurrent changes in the same order.
    EXECUTE format('LOCK TABLE %s IN EXCLUSIVE MODE', changes);
    EXECUTE format('INSERT INTO %s VALUES (%L, %L, %L, %L)', changes, role_name, access, scopes, scope_setting);
    RETURN true;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_propagate_grant(regrole, text, text[], text) IS
    'Internal: calls idempotency_store_grant() on all Citus nodes; returns false, and does nothing, if the change is '
    'local';
