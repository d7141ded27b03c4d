-- The functions by which the table owner grants and revokes access, and their helpers.

-- Returns whether USAGE on the schema would expose only the extension, for idempotency_grant_usage(). The Citus shards
-- of the extension's tables count as part of it.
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

-- A role needs USAGE on the extension's schema to call its functions. If the role lacks it, this function grants it,
-- except in two cases, in which it only warns (01000) and suggests the command:
-- - The current user may not grant USAGE.
-- - The schema contains other objects. USAGE would expose them too, since PUBLIC may execute a function by default.
--
-- advice is the warning's hint, with a placeholder for the command, or NULL if the command can run.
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

-- Applies a call of grant_idempotency() or revoke_idempotency() to this server, and then updates the role's SQL
-- privileges. Only one of the two writes has an effect. If scopes and scope_setting are both NULL, the DELETE revokes
-- the access, or every access if that is NULL too. Otherwise the INSERT stores the grant.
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

-- The table owner calls this function to give a role access. The last check requires two or more identifiers joined by
-- dots, as in app.tenant_id, and rejects the extension's own parameters (~~* is ILIKE).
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

-- The table owner calls this function to revoke one access level from a role, or all levels if access is NULL.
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
