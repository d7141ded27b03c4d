-- Grants roles access to scopes. Grants are stored in a table, because a client can override a configuration parameter
-- of a library that is not loaded yet.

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

-- Logical replication fires only row triggers, and only those that are enabled for replicas. TRUNCATE fires only
-- statement triggers, so both kinds are needed.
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
            'debit_once', 'debit_request', 'consume_once',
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

-- This function affects only the local Citus node. Propagated grants would use the owner's connections, and deadlock
-- with a superuser's update of the same functions in the same transaction.
CREATE FUNCTION @extschema@.idempotency_sync_grants() RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
SET citus.enable_ddl_propagation = off
AS 'MODULE_PATHNAME', 'idempotency_sync_grants_0_1';
COMMENT ON FUNCTION @extschema@.idempotency_sync_grants() IS
    'Restores the privileges of all roles in idempotency_grant, as after a restore without privileges or an update of '
    'the extension; for the owner of the tables';

-- This function affects only the local Citus node. If Citus propagated its grants, they would use the connections of
-- two roles and deadlock with each other.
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

-- The SQL edition has its own version.
CREATE FUNCTION @extschema@.idempotency_has_dedicated_schema() RETURNS bool
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH member AS (
        SELECT d.classid, d.objid
          FROM pg_extension AS e
          JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
         WHERE e.extname = 'idempotency'
    )
    SELECT NOT EXISTS (
        SELECT FROM pg_extension AS e
          JOIN pg_depend AS d ON d.refclassid = 'pg_namespace'::regclass AND d.refobjid = e.extnamespace
         CROSS JOIN LATERAL pg_identify_object(d.classid, d.objid, 0) AS o
         -- An object can depend on the schema without being in it, as default privileges do.
         WHERE e.extname = 'idempotency' AND o.schema = e.extnamespace::regnamespace::text
           AND (d.classid, d.objid) NOT IN (SELECT m.classid, m.objid FROM member AS m)
           -- Citus stores a shard in its table's schema, under the table's name followed by a number.
           AND NOT EXISTS (
               SELECT FROM member AS m
                WHERE m.classid = 'pg_class'::regclass AND d.classid = m.classid
                  AND (pg_identify_object(m.classid, m.objid, 0)).name = substring(o.name, '^(.*)_[0-9]+$')
                  AND @extschema@.idempotency_is_distributed(m.objid::regclass)));
END;
COMMENT ON FUNCTION @extschema@.idempotency_has_dedicated_schema() IS
    'Internal: whether the extension''s schema contains no other objects';

-- USAGE on a schema exposes all its objects, and PUBLIC may execute a function by default. So it is granted only on a
-- dedicated schema.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_grant_usage(role regrole) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT CASE WHEN u.advice IS NULL THEN @extschema@.idempotency_execute(ARRAY[u.command])
                ELSE @extschema@.idempotency_raise('01000'::text,
                         format('role %s lacks USAGE on schema %s, and cannot call its functions', role, u.schema),
                         format(u.advice, u.command), NULL::text) END
      FROM (SELECT c.relnamespace::regnamespace,
                   format('GRANT USAGE ON SCHEMA %s TO %s', c.relnamespace::regnamespace, role),
                   CASE WHEN NOT has_schema_privilege(c.relnamespace, 'USAGE WITH GRANT OPTION')
                        THEN 'Ask the owner of the schema to run %s.'
                        WHEN NOT @extschema@.idempotency_has_dedicated_schema()
                        THEN 'The schema contains other objects. If the role may use them too, run %s.' END
              FROM pg_class AS c
             WHERE c.oid = '@extschema@.operation_contract'::regclass
               AND NOT has_schema_privilege(role::oid, c.relnamespace, 'USAGE')) AS u (schema, command, advice);
END;
COMMENT ON FUNCTION @extschema@.idempotency_grant_usage(regrole) IS
    'Internal: grants USAGE on the schema to a role that lacks it, or warns if the caller may not or the schema '
    'contains other objects';

CREATE FUNCTION @extschema@.idempotency_store_grant(role regrole, access text, scopes text[], scope_setting text)
RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Take the lock of idempotency_sync_privileges() before writing, because upgrading to it could deadlock.
    SELECT @extschema@.idempotency_execute(ARRAY[format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::regclass)]);
    DELETE FROM @extschema@.idempotency_grant AS g
     WHERE idempotency_store_grant.scopes IS NULL AND idempotency_store_grant.scope_setting IS NULL
       AND g.role = idempotency_store_grant.role
       AND (idempotency_store_grant.access IS NULL OR g.access = idempotency_store_grant.access);
    INSERT INTO @extschema@.idempotency_grant
    SELECT role, access, scopes, scope_setting WHERE scopes IS NOT NULL OR scope_setting IS NOT NULL
        ON CONFLICT (role, access) DO UPDATE SET scopes = EXCLUDED.scopes, scope_setting = EXCLUDED.scope_setting;
    SELECT @extschema@.idempotency_sync_privileges(role);
END;
COMMENT ON FUNCTION @extschema@.idempotency_store_grant(regrole, text, text[], text) IS
    'Internal: stores a grant on this server, or revokes it if scopes and scope_setting are both NULL';

-- The SQL edition has its own version.
CREATE FUNCTION @extschema@.grant_idempotency(
    role regrole,
    access text,
    scopes text[] DEFAULT NULL,
    scope_setting text DEFAULT NULL
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE COST 1000
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM (SELECT v.problem, v.advice
              FROM (VALUES
        (1, NOT EXISTS (SELECT FROM pg_roles AS r
                         WHERE r.oid = grant_idempotency.role::oid),
            'role must be an existing role', 'Name the role that the application connects as.'),
        (2, access IS NULL OR access <> ALL (ARRAY['use', 'read', 'support', 'operate']),
            'access must be use, read, support or operate',
            'Specify "use" to call the functions, "read" to read the views, "support" to also see requests and '
            'responses, or "operate" to also reconcile and purge.'),
        (3, (scopes IS NULL) = (scope_setting IS NULL),
            'exactly one of scopes and scope_setting is required',
            'Pass scopes => ''{*}'' for a trusted application that authenticates its own callers.'),
        (4, array_ndims(scopes) > 1,
            'scopes must be a one-dimensional array', 'Pass scopes => ''{a,b}''.'),
        (5, cardinality(scopes) = 0
            OR (SELECT bool_or(s IS NULL OR s = '') FROM unnest(scopes) AS s),
            'scopes must not be empty or contain a null or empty scope', 'Pass scopes => ''{*}'' for every scope.'),
        (6, '*' = ANY (scopes) AND cardinality(scopes) > 1,
            'scopes must not contain both * and individual scopes',
            'Pass either scopes => ''{*}'' or the scopes by name.'),
        (7, (SELECT bool_or(octet_length(s) > @extschema@.idempotency_limit('max_name_bytes'::text))
               FROM unnest(scopes) AS s),
            format('a scope is too long: at most %s bytes are allowed',
                   @extschema@.idempotency_limit('max_name_bytes'::text)),
            'Use a shorter value, such as a UUID or a digest.'),
        (8, scope_setting !~ '^[A-Za-z_][A-Za-z0-9_$]*([.][A-Za-z_][A-Za-z0-9_$]*)+$'
            OR scope_setting ~~* 'idempotency.%',
            'scope_setting must be the name of a custom configuration parameter',
            'The name must contain a dot, as in app.tenant_id.')
                   ) AS v (n, is_so, problem, advice)
             WHERE v.is_so
             ORDER BY v.n
             LIMIT 1) AS p;
    SELECT @extschema@.idempotency_store_grant(role, access, scopes, scope_setting),
           @extschema@.idempotency_grant_usage(role)
     WHERE NOT @extschema@.idempotency_propagate_grant(role, access, scopes, scope_setting);
END;
COMMENT ON FUNCTION @extschema@.grant_idempotency(regrole, text, text[], text) IS
    'Grants a role access use, read, support or operate to the given scopes, or to the scope that a configuration '
    'parameter contains at the time of a call; replaces an earlier grant of the same access. Also grants USAGE on a '
    'dedicated schema. Errors: 22023 invalid argument, 42501 not the owner';

-- The SQL edition has its own version.
CREATE FUNCTION @extschema@.revoke_idempotency(
    role regrole,
    access text DEFAULT NULL
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE COST 1000
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text,
               CASE WHEN role IS NULL THEN 'role must not be null'
                    ELSE 'access must be use, read, support or operate' END,
               'Pass an existing role and the access level to revoke. Omit access to revoke all levels.'::text,
               'idempotency_invalid_argument'::text)
     WHERE role IS NULL OR access <> ALL (ARRAY['use', 'read', 'support', 'operate']);
    SELECT @extschema@.idempotency_store_grant(role, access, NULL::text[], NULL::text)
     WHERE NOT @extschema@.idempotency_propagate_grant(role, access, NULL::text[], NULL::text);
END;
COMMENT ON FUNCTION @extschema@.revoke_idempotency(regrole, text) IS
    'Revokes one access, or every access, from a role. Errors: 22023 invalid argument, 42501 not the owner';
