-- Decides which roles may call the functions. Access levels are recorded as privileges and not in a table, so that a
-- data-only dump names no role, and REVOKE and DROP OWNED remove them. A role has an access level if it may execute
-- that level's marker function.
--
-- A role can also get "wholesale" privileges: from GRANT ON ALL FUNCTIONS, from default privileges, or through PUBLIC
-- when a function is created without its REVOKE. These must give no access. They are detected by the privilege to
-- execute a sentinel function, grant_idempotency(), which no access level includes and every release has reserved for
-- the owner.

CREATE FUNCTION @extschema@.idempotency_access_use() RETURNS bool LANGUAGE sql RETURN true;
CREATE FUNCTION @extschema@.idempotency_access_read() RETURNS bool LANGUAGE sql RETURN true;
CREATE FUNCTION @extschema@.idempotency_access_support() RETURNS bool LANGUAGE sql RETURN true;
CREATE FUNCTION @extschema@.idempotency_access_operate() RETURNS bool LANGUAGE sql RETURN true;

CREATE FUNCTION @extschema@.idempotency_sentinel() RETURNS oid
LANGUAGE sql STABLE
RETURN '@extschema@.grant_idempotency'::regproc::oid;

-- Whether a grantee is PUBLIC (OID 0) or may execute the sentinel function. Such a grantee's privileges give no access.
CREATE FUNCTION @extschema@.idempotency_is_wholesale(grantee oid) RETURNS bool
LANGUAGE sql STABLE
RETURN grantee = 0 OR EXISTS (
    SELECT FROM pg_proc AS p, aclexplode(p.proacl) AS a
     WHERE p.oid = @extschema@.idempotency_sentinel() AND a.grantee = $1 AND a.grantee <> p.proowner);

CREATE VIEW @extschema@.idempotency_grant AS
    SELECT DISTINCT a.grantee::regrole AS role, m.access, '{*}'::text[] AS scopes, NULL::text AS scope_setting
      FROM (VALUES ('use', '@extschema@.idempotency_access_use'::regproc),
                   ('read', '@extschema@.idempotency_access_read'::regproc),
                   ('support', '@extschema@.idempotency_access_support'::regproc),
                   ('operate', '@extschema@.idempotency_access_operate'::regproc)) AS m (access, marker)
      JOIN pg_proc AS p ON p.oid = m.marker
     CROSS JOIN LATERAL aclexplode(p.proacl) AS a
     WHERE a.grantee <> p.proowner AND NOT @extschema@.idempotency_is_wholesale(a.grantee);

-- Whether a role is a member of a function's owner, or inherits a privilege on the function that is not wholesale.
CREATE FUNCTION @extschema@.idempotency_is_granted(role name, routine oid) RETURNS bool
LANGUAGE sql STABLE
RETURN EXISTS (
    SELECT FROM pg_proc AS p
     WHERE p.oid = routine
       AND (pg_has_role(role, p.proowner, 'MEMBER')
            OR EXISTS (SELECT FROM aclexplode(p.proacl) AS a
                        WHERE pg_has_role(role, a.grantee, 'USAGE')
                          AND NOT @extschema@.idempotency_is_wholesale(a.grantee))));

CREATE FUNCTION @extschema@.idempotency_deny(role name) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path FROM CURRENT AS $$
BEGIN
    RAISE insufficient_privilege USING
        MESSAGE = format('role "%s" has no access from grant_idempotency() for this call', role),
        DETAIL = 'Privileges of PUBLIC, or on all functions of the schema, give no access.',
        HINT = format('As the owner of the tables, run %1$I.idempotency_sync_grants(), '
                      'then %1$I.grant_idempotency() for each role that needs access.', current_schema());
END $$;

-- The session's current role. It substitutes for the caller's role, which a SECURITY DEFINER function cannot determine.
CREATE FUNCTION @extschema@.idempotency_session_role() RETURNS text
LANGUAGE sql STABLE
RETURN COALESCE(NULLIF(current_setting('role'), 'none'), session_user);

CREATE FUNCTION @extschema@.idempotency_require_grant(routine oid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF idempotency_is_granted(idempotency_session_role(), routine) THEN
        RETURN true;
    END IF;
    RETURN idempotency_deny(idempotency_session_role());
END $$;

-- Rejects a caller that has only wholesale privileges on the routine. The generator adds this check to the start of
-- every function that runs as the owner. It is inlined, and runs a query only if the caller may have such privileges.
-- Otherwise the server's EXECUTE check is sufficient, which also allows a call from a grantee's SECURITY DEFINER
-- function.
CREATE FUNCTION @extschema@.idempotency_check_caller(routine oid) RETURNS boolean
LANGUAGE sql STABLE
RETURN CASE WHEN has_function_privilege('public', routine, 'EXECUTE')
              OR has_function_privilege(session_user, @extschema@.idempotency_sentinel(), 'EXECUTE')
                 AND NOT pg_has_role(session_user, current_user, 'MEMBER')
              OR current_setting('role') <> 'none'
                 AND has_function_privilege(to_regrole(quote_ident(current_setting('role'))),
                                            @extschema@.idempotency_sentinel(), 'EXECUTE')
                 AND NOT pg_has_role(current_setting('role')::name, current_user, 'MEMBER')
            THEN @extschema@.idempotency_require_grant(routine) END;

CREATE FUNCTION @extschema@.idempotency_has_level(marker regproc) RETURNS bool
LANGUAGE sql STABLE
RETURN has_function_privilege(marker, 'EXECUTE') AND @extschema@.idempotency_is_granted(current_user, marker);

-- Whether the current user has an access level. Used by the views and find_attempt(), which run as the caller. The
-- scope is ignored, because every grant in this edition covers all scopes.
CREATE FUNCTION @extschema@.idempotency_has_access(access text, scope text DEFAULT NULL) RETURNS bool
LANGUAGE plpgsql STABLE SET search_path FROM CURRENT AS $$
BEGIN
    IF access = 'use' AND idempotency_has_level('idempotency_access_use')
       OR access = 'read' AND idempotency_has_level('idempotency_access_read')
       OR access IN ('read', 'support') AND idempotency_has_level('idempotency_access_support')
       OR access IN ('read', 'support', 'operate') AND idempotency_has_level('idempotency_access_operate') THEN
        RETURN true;
    ELSIF has_function_privilege(idempotency_sentinel(), 'EXECUTE') AND NOT (
          idempotency_has_level('idempotency_access_use') OR idempotency_has_level('idempotency_access_read')
          OR idempotency_has_level('idempotency_access_support') OR idempotency_has_level('idempotency_access_operate'))
    THEN
        RETURN idempotency_deny(current_user);
    END IF;
    RETURN false;
END $$;
