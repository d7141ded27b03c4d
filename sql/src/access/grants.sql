-- Grants roles access to scopes. Grants are stored in a table, because a client can override a configuration parameter
-- of a library that is not loaded yet.
--
-- The library checks the scope at each call. A role also needs SQL privileges on its access level's functions and
-- views, which the functions here keep in line with the table.

-- The SQL edition has its own version.
CREATE TABLE @extschema@.idempotency_grant (
    role regrole NOT NULL,
    access text COLLATE "C" NOT NULL,
    scopes text[] COLLATE "C",
    scope_setting text COLLATE "C",
    CONSTRAINT idempotency_grant_pkey PRIMARY KEY (role, access),
    CONSTRAINT idempotency_grant_access_check
        CHECK (access = ANY (ARRAY['use', 'read', 'support', 'operate'])),
    CONSTRAINT idempotency_grant_scopes_check
        CHECK ((scopes IS NULL) <> (scope_setting IS NULL))
);
-- The table is dumped without a WHERE clause. With one, pg_dump would plan a query, which can run the table owner's
-- index expressions as the user who dumps.
SELECT pg_extension_config_dump('@extschema@.idempotency_grant', '');

COMMENT ON TABLE @extschema@.idempotency_grant IS
    'Access of roles to scopes, written by grant_idempotency() and revoke_idempotency()';
COMMENT ON COLUMN @extschema@.idempotency_grant.role IS
    'Role; members that inherit its privileges have the same access';
COMMENT ON COLUMN @extschema@.idempotency_grant.access IS
    'use: call the functions; read: read the views, without requests and responses; support: with them; operate: also '
    'reconcile and purge';
COMMENT ON COLUMN @extschema@.idempotency_grant.scopes IS
    'Scopes, compared bytewise; {*} means all; NULL if scope_setting is set';
COMMENT ON COLUMN @extschema@.idempotency_grant.scope_setting IS
    'Configuration parameter whose value at the time of a call is the scope; NULL if scopes is set';
COMMENT ON CONSTRAINT idempotency_grant_pkey ON @extschema@.idempotency_grant IS 'One grant per role and access';
COMMENT ON CONSTRAINT idempotency_grant_access_check ON @extschema@.idempotency_grant IS 'Valid values';
COMMENT ON CONSTRAINT idempotency_grant_scopes_check ON @extschema@.idempotency_grant IS
    'Exactly one of scopes and scope_setting is set';
COMMENT ON INDEX @extschema@.idempotency_grant_pkey IS 'Used by grant_idempotency() and revoke_idempotency()';

-- Both triggers are needed, for the same reasons as on operation_contract.
CREATE TRIGGER idempotency_grant_changed
    AFTER INSERT OR UPDATE OR DELETE ON @extschema@.idempotency_grant
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_invalidate_cache();
CREATE TRIGGER idempotency_grant_truncated
    AFTER TRUNCATE ON @extschema@.idempotency_grant
    FOR EACH STATEMENT EXECUTE FUNCTION @extschema@.idempotency_invalidate_cache();
ALTER TABLE @extschema@.idempotency_grant ENABLE ALWAYS TRIGGER idempotency_grant_changed;
ALTER TABLE @extschema@.idempotency_grant ENABLE ALWAYS TRIGGER idempotency_grant_truncated;
COMMENT ON TRIGGER idempotency_grant_changed ON @extschema@.idempotency_grant IS
    'Makes a changed grant take effect at the next call of every session';
COMMENT ON TRIGGER idempotency_grant_truncated ON @extschema@.idempotency_grant IS 'The same after TRUNCATE';

-- Lists the objects on which roles get privileges: the extension's routines and views.
--   privilege  the middle of a GRANT or REVOKE command, such as "EXECUTE ON FUNCTION f(text)"
--   is_called  false for a trigger function, which no role needs to call
--   acl        the object's access control list, or NULL if that is empty or the default
CREATE FUNCTION @extschema@.idempotency_object(
    OUT name text,
    OUT privilege text,
    OUT is_called bool,
    OUT acl aclitem[]
) RETURNS SETOF record
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH member AS (
        SELECT d.classid, d.objid
          FROM pg_depend AS d
          JOIN pg_extension AS e ON e.oid = d.refobjid
         WHERE d.refclassid = 'pg_extension'::regclass
           AND d.deptype = 'e'
           AND e.extname = 'idempotency'
    )
    -- The slices decompress a long list once. aclexplode() would do that again for each of its entries.
    SELECT p.proname,
           format('EXECUTE ON %s %s', CASE WHEN p.prokind = 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END,
                  p.oid::regprocedure),
           p.prorettype <> 'trigger'::regtype, NULLIF(p.proacl[:], '{}')
      FROM member AS m
      JOIN pg_proc AS p ON p.oid = m.objid
     WHERE m.classid = 'pg_proc'::regclass
    UNION ALL
    SELECT c.relname, format('SELECT ON TABLE %s', c.oid::regclass), true, NULLIF(c.relacl[:], '{}')
      FROM member AS m
      JOIN pg_class AS c ON c.oid = m.objid
     WHERE m.classid = 'pg_class'::regclass
       AND c.relkind = 'v';
END;
COMMENT ON FUNCTION @extschema@.idempotency_object() IS
    'Internal: functions and views of the extension, with the privilege to call or read each and its access control '
    'list';

-- Defines the access levels. Each row of VALUES has a list of levels, and the names of the functions and views that
-- those levels may use. The result has one row per level and object, such as (use, "EXECUTE ON FUNCTION f(text)").
-- A name covers all its overloads. A function that is not listed here is granted to no role but the table owner.
-- The SQL edition has its own version.
CREATE FUNCTION @extschema@.idempotency_privilege(
    OUT access text,
    OUT privilege text
) RETURNS SETOF record
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT a.access, o.privilege
      FROM (VALUES
        (ARRAY['use'], ARRAY[
            'debit_once', 'debit_request', 'debit_batch', 'consume_once', 'run_batch',
            'accept_message', 'accept_messages', 'accept_position', 'accept_positions', 'find_position',
            'consume_batch', 'run_once', 'run_sql_once', 'reserve_request', 'complete_request', 'refuse_request',
            'abandon_request', 'current_request', 'begin_attempt', 'renew_attempt', 'checkpoint_attempt',
            'complete_attempt', 'refuse_attempt', 'mark_attempt_unknown', 'release_attempt', 'retry_attempt',
            'fail_attempt', 'attempt_may_have_acted', 'needs_reconciliation',
            'idempotency_last_table_access', 'idempotency_latest_access', 'idempotency_node_group',
            'idempotency_with_wait_timeout']),
        (ARRAY['use', 'support', 'operate'], ARRAY['find_request']),
        (ARRAY['use', 'read', 'support', 'operate'], ARRAY['find_attempt']),
        (ARRAY['read', 'support', 'operate'], ARRAY[
            'idempotency_operations', 'idempotency_keys', 'idempotency_attention', 'idempotency_metrics',
            'idempotency_estimate', 'idempotency_purge_progress', 'explain_request',
            -- The functions that the views above and explain_request() call as the current user.
            'idempotency_built_in_operations', 'idempotency_contract_defaults', 'idempotency_contract_settings',
            'idempotency_has_access', 'idempotency_before', 'idempotency_fate', 'idempotency_debit_state',
            'idempotency_credit_state', 'idempotency_acceptance_state', 'idempotency_sees_account',
            'idempotency_counters', 'idempotency_call_counts', 'idempotency_next_statement',
            'idempotency_look', 'idempotency_read_distributed']),
        (ARRAY['operate'], ARRAY[
            'reconcile_attempt', 'claim_stale_attempts', 'forget_scope', 'forget_request',
            'find_recoverable_attempts', 'idempotency_recoverable_attempt', 'idempotency_check_recovery',
            'purge_idempotency', 'purge_idempotency_batch', 'idempotency_purge_step', 'reset_purge_summaries',
            'idempotency_attempt_events'])
           ) AS l (levels, names)
      JOIN @extschema@.idempotency_object() AS o ON o.name = ANY (l.names)
     CROSS JOIN LATERAL unnest(l.levels) AS a (access);
END;
COMMENT ON FUNCTION @extschema@.idempotency_privilege() IS
    'Internal: privileges that come with each access, for grant_idempotency() and revoke_idempotency()';

-- Raises 40001 if one of the roles has a row in grants, the table idempotency_grant, that the transaction's snapshot
-- does not show. Only an INSERT can find such a row, so the function tries one, without scopes, for each missing level,
-- and rolls it back. If the owner's constraint or trigger rejects that row, the check ends: a revocation must not fail
-- because of a grant that nobody has asked for.
CREATE FUNCTION @extschema@.idempotency_check_unseen_grants(grants regclass, roles regrole[]) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    EXECUTE format('INSERT INTO %1$s SELECT r, a, $3 FROM unnest($1) AS r, unnest($2) AS a '
                   'WHERE NOT EXISTS (SELECT FROM %1$s AS g WHERE g.role = r AND g.access = a) '
                   'ON CONFLICT DO NOTHING', grants)
      USING roles, ARRAY['use', 'read', 'support', 'operate'], '{}'::text[];
    RAISE SQLSTATE 'IDM01';
EXCEPTION WHEN SQLSTATE 'IDM01' OR integrity_constraint_violation OR raise_exception THEN
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_check_unseen_grants(regclass, regrole[]) IS
    'Internal: raises 40001 if one of the roles was granted access after the transaction''s snapshot';

-- Makes a role's SQL privileges agree with its rows in idempotency_grant. A NULL role means every role in that table.
-- This runs as the table owner, after a grant has changed and in idempotency_sync_grants(). A role gets the privilege
-- on an object if it has one of the object's access levels, and otherwise loses it.
CREATE FUNCTION @extschema@.idempotency_sync_privileges(role regrole) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Serialize grant changes, because they all update the same system catalog rows.
    SELECT @extschema@.idempotency_execute(ARRAY[format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::regclass)]);
    -- Above READ COMMITTED, the snapshot can still show a revoked grant. Locking its row raises 40001.
    SELECT FROM @extschema@.idempotency_grant AS g
     WHERE g.role = COALESCE(idempotency_sync_privileges.role, g.role) FOR KEY SHARE;
    -- It can also miss a new grant, which would outlive a revocation, or lose its privileges below.
    SELECT @extschema@.idempotency_check_unseen_grants('@extschema@.idempotency_grant'::regclass,
               CASE WHEN role IS NULL THEN ARRAY(SELECT g.role FROM @extschema@.idempotency_grant AS g)
                    ELSE ARRAY[role] END)
     WHERE current_setting('transaction_isolation') = ANY (ARRAY['repeatable read', 'serializable']);
    -- Delete the grants of dropped roles. They would be dumped as OIDs, which may belong to other roles on the server
    -- where the dump is restored.
    DELETE FROM @extschema@.idempotency_grant AS g
     WHERE NOT EXISTS (SELECT FROM pg_roles AS r WHERE r.oid = g.role::oid);
    WITH grantee AS MATERIALIZED (
        SELECT r.oid::regrole::text AS name, array_agg(g.access) AS levels
          FROM pg_roles AS r
          LEFT JOIN @extschema@.idempotency_grant AS g ON g.role::oid = r.oid
         -- Skip a dropped role, which has no privileges, and the table owner, whose privileges never change.
         WHERE r.oid = COALESCE(idempotency_sync_privileges.role, g.role)::oid AND r.rolname <> CURRENT_USER
         GROUP BY r.oid
    ), object AS MATERIALIZED (
        SELECT l.privilege, array_agg(l.access) AS levels FROM @extschema@.idempotency_privilege() AS l GROUP BY 1
    )
    -- Each command rewrites the object's whole access control list, so it names all the roles.
    SELECT @extschema@.idempotency_execute(array_agg(p.command))
      FROM (SELECT format(CASE WHEN o.levels && g.levels THEN 'GRANT %s TO %s' ELSE 'REVOKE %s FROM %s' END,
                          o.privilege, string_agg(g.name, ', ' ORDER BY g.name))
              FROM object AS o, grantee AS g
             GROUP BY o.privilege, o.levels && g.levels
             ORDER BY o.privilege) AS p (command);
END;
COMMENT ON FUNCTION @extschema@.idempotency_sync_privileges(regrole) IS
    'Internal: grants and revokes a role''s privileges according to idempotency_grant; NULL means all roles in it';

-- Calls idempotency_sync_privileges() for all roles, and grants them USAGE on the schema if the table owner may. It is
-- written in C in order to run as the table owner, even if a superuser calls it.
--
-- This function affects only the local Citus node. Propagated grants would use the owner's connections, and deadlock
-- with a superuser's update of the same functions in the same transaction.
CREATE FUNCTION @extschema@.idempotency_sync_grants() RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
SET citus.enable_ddl_propagation = off
AS 'MODULE_PATHNAME', 'idempotency_sync_grants_0_1';
COMMENT ON FUNCTION @extschema@.idempotency_sync_grants() IS
    'Restores the privileges of all roles in idempotency_grant, as after a restore without privileges or an update of '
    'the extension; for the owner of the tables';

-- The functions and views belong to a superuser, so the table owner needs the grant option on them to give other roles
-- access. This function gives it to the current owner of the tables. The install script calls it, and a superuser calls
-- it after the tables have changed owner.
-- 1. Reject a caller who is not a superuser (42501).
-- 2. Warn (01000) if the extension itself still belongs to another ordinary role.
-- 3. Revoke the grant option from previous owners, and all privileges from PUBLIC. A previous owner is any grantee with
--    that option, other than the grantor itself and the current table owner.
-- 4. Give the table owner the privilege to use each function and view, with the grant option.
-- 5. Grant the roles in idempotency_grant their privileges again, now in the name of that owner.
--
-- Like idempotency_sync_grants(), it affects only the local Citus node, because propagated grants would deadlock.
CREATE FUNCTION @extschema@.idempotency_sync_owner() RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE COST 1000
SET search_path = pg_catalog, pg_temp
SET citus.enable_ddl_propagation = off
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('42501'::text,
               'must be superuser to transfer extension "idempotency" to another owner'::text,
               'The new owner needs the grant option on the extension''s functions, '
               'which only their owner can give.'::text, NULL::text)
      FROM pg_roles AS r
     WHERE r.rolname = CURRENT_USER AND NOT r.rolsuper;
    SELECT @extschema@.idempotency_raise('01000'::text,
               format('extension "idempotency" is still owned by role %s, which can drop it with all its tables',
                      e.extowner::regrole),
               format('REASSIGN OWNED BY %s TO %s changes its owner, and that of everything else that the role owns in '
                      'this database.', e.extowner::regrole, c.relowner::regrole), NULL::text)
      FROM pg_extension AS e
      JOIN pg_class AS c ON c.oid = '@extschema@.idempotency_grant'::regclass
      JOIN pg_roles AS r ON r.oid = e.extowner
     WHERE e.extname = 'idempotency' AND e.extowner <> c.relowner AND NOT r.rolsuper;
    -- Serialize grant changes, because they all update the same system catalog rows.
    SELECT @extschema@.idempotency_execute(ARRAY[format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::regclass)]);
    -- Revokes the grant option from previous owners, and all privileges that were granted with it.
    SELECT @extschema@.idempotency_execute(array_agg(DISTINCT format(
               'REVOKE %s FROM %s CASCADE', o.privilege, a.grantee::regrole)))
      FROM pg_class AS c
     CROSS JOIN @extschema@.idempotency_object() AS o
     CROSS JOIN LATERAL aclexplode(o.acl) AS a
     WHERE c.oid = '@extschema@.idempotency_grant'::regclass
       AND a.is_grantable
       AND a.grantee <> ALL (ARRAY[a.grantor, c.relowner]);
    SELECT @extschema@.idempotency_execute(array_agg(format(
               'REVOKE %s FROM PUBLIC', o.privilege)))
      FROM @extschema@.idempotency_object() AS o;
    SELECT @extschema@.idempotency_execute(array_agg(format(
               'GRANT %s TO %s WITH GRANT OPTION', o.privilege, c.relowner::regrole)))
      FROM pg_class AS c
     CROSS JOIN @extschema@.idempotency_object() AS o
     WHERE c.oid = '@extschema@.idempotency_grant'::regclass
       AND o.is_called;
    -- Repeat the stored grants with the table owner as the grantor, so that the owner can revoke them.
    SELECT @extschema@.idempotency_sync_grants();
END;
COMMENT ON FUNCTION @extschema@.idempotency_sync_owner() IS
    'Gives a new owner of the tables the privilege to call and grant the functions, and revokes it from the previous '
    'one; for a superuser. Errors: 42501 not a superuser';
