-- Rejects a call that the owner's additions to the tables make unsafe, because the call runs as the owner:
--
-- - A policy on account does not apply to the owner, and so would not restrict the caller.
-- - Since PostgreSQL 18, a deferred trigger runs as the role that queued it, but with the caller's search_path.
--
-- Each check is behind a condition that the planner evaluates, so that a table without additions costs a call nothing;
-- see sql/README.md. The conditions are true if in doubt, because a plan outlives the snapshot with which it was made.

-- Whether a table may have row-level security. A nonzero xmax means that the snapshot may miss a newer catalog row.
CREATE FUNCTION @extschema@.idempotency_may_have_policies(relation regclass) RETURNS bool
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM pg_class AS c WHERE c.oid = relation AND NOT c.relrowsecurity AND c.xmax = 0);
END $$;

-- Lists the policies on account that limit a role to some accounts in a command: SELECT (r) or UPDATE (w). A constant
-- policy only allows or denies direct access. tests_role says whether the condition asks for the current role.
CREATE FUNCTION @extschema@.idempotency_limiting_policies(role oid, command "char")
RETURNS TABLE (name name, tests_role bool)
LANGUAGE sql STABLE AS $$
    WITH policy AS (
        SELECT p.polname AS name, p.polpermissive AS is_permissive,
               ARRAY[COALESCE(pg_get_expr(p.polqual, c.oid), 'true'),
                     COALESCE(pg_get_expr(p.polwithcheck, c.oid), 'true')] AS conditions
          FROM pg_class AS c JOIN pg_policy AS p ON p.polrelid = c.oid JOIN pg_roles AS r ON r.oid = role
         WHERE c.oid = 'account'::regclass AND c.relrowsecurity AND p.polcmd IN (command, '*') AND NOT r.rolbypassrls
           AND EXISTS (SELECT FROM unnest(p.polroles) AS named
                        WHERE CASE WHEN named = 0 THEN true ELSE pg_has_role(role, named, 'USAGE') END)
    )
    -- The first pattern removes literals and quoted names.
    SELECT p.name, regexp_replace(array_to_string(p.conditions, ' '), '''[^'']*''|"[^"]*"', '', 'g')
                   ~ '[[:<:]](CURRENT_USER|CURRENT_ROLE|USER|pg_has_role)[[:>:]]'
      FROM policy AS p
     WHERE NOT p.conditions <@ '{true,false}'
       -- A permissive policy that allows every row overrides the other permissive ones.
       AND NOT (p.is_permissive AND EXISTS (SELECT FROM policy WHERE is_permissive AND conditions <@ '{true}'))
$$;

-- Raises 42501 if a policy limits the caller but not the owner. Otherwise returns whether a policy hides the account,
-- as it can with FORCE ROW LEVEL SECURITY. Such a policy is evaluated for the owner, which is equivalent only if the
-- same policies limit both roles, and none tests the role.
--
-- If the session's role may not even look a debit up, the call has come through a SECURITY DEFINER function. The
-- caller is then the owner or any role with the level use.
CREATE FUNCTION @extschema@.idempotency_check_policies(account_id int8) RETURNS bool
LANGUAGE plpgsql AS $$
DECLARE
    is_forced bool := row_security_active('account'::regclass);
    session_role oid := to_regrole(quote_ident(idempotency_session_role()));
    owner oid := quote_ident(current_user)::regrole;
    ignored name;
BEGIN
    IF EXISTS (SELECT FROM pg_policy AS p WHERE p.polrelid = 'account'::regclass AND p.polcmd IN ('w', '*')) THEN
        SELECT min(policy.name) INTO ignored
          FROM unnest(CASE WHEN has_function_privilege(session_role, 'find_request(text, text, text)', 'EXECUTE')
                           THEN ARRAY[session_role]
                           ELSE ARRAY(SELECT g.role::oid FROM idempotency_grant AS g WHERE g.access = 'use')
                      END) AS caller,
               idempotency_limiting_policies(caller, 'w') AS policy
         WHERE NOT pg_has_role(caller, owner, 'MEMBER')
           AND (NOT is_forced OR EXISTS (
                SELECT FROM unnest('{r,w}'::"char"[]) AS c, idempotency_limiting_policies(caller, c) AS p
                 WHERE p.tests_role OR ARRAY(SELECT name FROM idempotency_limiting_policies(caller, c) ORDER BY 1)
                                       <> ARRAY(SELECT name FROM idempotency_limiting_policies(owner, c) ORDER BY 1)));
    END IF;
    IF ignored IS NOT NULL THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('policy "%s" on table "account" cannot restrict this call', ignored),
            DETAIL = 'The functions of the SQL edition access the table as its owner.',
            HINT = 'If the policy is only for direct queries, create it FOR SELECT. To limit debits, replace it with a '
                   'view and a function, as the manual shows under "Row-level security on account".';
    END IF;
    RETURN is_forced AND NOT EXISTS (SELECT FROM account AS a WHERE a.account_id = $1);
END $$;

-- Whether a call must treat an account as missing. Can raise the error of idempotency_check_policies(). accounts is the
-- constant 'account'.
CREATE FUNCTION @extschema@.idempotency_is_hidden(accounts regclass, account_id int8) RETURNS bool
LANGUAGE sql
RETURN CASE WHEN @extschema@.idempotency_may_have_policies(accounts)
            THEN @extschema@.idempotency_check_policies(account_id) ELSE false END;

-- Lists the enabled triggers that users have added to these tables. Calls only update account, so its other triggers do
-- not count.
CREATE FUNCTION @extschema@.idempotency_added_triggers(relations regclass[]) RETURNS SETOF pg_trigger
LANGUAGE sql STABLE AS $$
    SELECT t.* FROM pg_trigger AS t
     WHERE t.tgrelid = ANY (relations) AND NOT t.tgisinternal AND t.tgenabled <> 'D'
       AND t.tgfoid IN (to_regproc('idempotency_require_finished'), to_regproc('idempotency_require_rollback'))
           IS NOT TRUE
       -- In tgtype, the bit 16 means UPDATE.
       AND (t.tgrelid IS DISTINCT FROM to_regclass('account') OR t.tgtype & 16 <> 0)
$$;

-- Lists the tables that a function writes to, and the functions that it calls. The catalog does not record either, so
-- this searches the source for names. A name without a schema matches in every schema.
CREATE FUNCTION @extschema@.idempotency_named_in(caller oid) RETURNS TABLE (relation oid, function oid)
LANGUAGE sql STABLE ROWS 5 AS $$
    WITH mention AS MATERIALIZED (
        SELECT m[1] IS NOT NULL AS is_written, m[4] IS NOT NULL AS is_called,
               COALESCE(substring(m[2] FROM '"(.+)"'), lower(m[2])) AS schema,
               COALESCE(substring(m[3] FROM '"(.+)"'), lower(m[3])) AS name
          FROM pg_proc AS f,
               -- The first pattern removes literals and comments.
               regexp_replace(COALESCE(pg_get_function_sqlbody(f.oid), f.prosrc) COLLATE "C",
                              E'''[^'']*''|-{2}[^\n]*|/[*]([^*]|[*]+[^*/])*[*]+/', ' ', 'g') AS code,
               -- The groups are a command that writes, a schema, a name, and the parenthesis of a call.
               regexp_matches(code, format(E'(\\m(?:(?:insert|merge)\\s+into|update|delete\\s+from)\\s+(?:only\\s+)?)?'
                                           || E'(?:(%1$s)\\s*[.]\\s*)?(%1$s)(\\s*[(])?',
                                           E'"[^"]+"|(?:\\w|[^[:ascii:]])+'), 'gi') AS m
         WHERE f.oid = caller
    )
    SELECT c.oid, NULL::oid FROM mention AS m JOIN pg_class AS c ON c.relname = m.name::name
     WHERE m.is_written AND (m.schema IS NULL OR c.relnamespace = to_regnamespace(quote_ident(m.schema)))
     UNION
    SELECT NULL, f.oid FROM mention AS m JOIN pg_proc AS f ON f.proname = m.name::name
     WHERE m.is_called AND NOT m.is_written AND f.pronamespace <> 'pg_catalog'::regnamespace
       AND (m.schema IS NULL OR f.pronamespace = to_regnamespace(quote_ident(m.schema)))
$$;

-- Returns these tables, and those that their triggers write to, also indirectly.
CREATE FUNCTION @extschema@.idempotency_written_tables(relations regclass[]) RETURNS regclass[]
LANGUAGE plpgsql STABLE SET jit = off AS $$
BEGIN
    -- This test spares most sessions the planning of the search.
    IF NOT EXISTS (SELECT FROM @extschema@.idempotency_added_triggers(relations)) THEN
        RETURN relations;
    END IF;
    RETURN ARRAY(
        WITH RECURSIVE reached (relation, function) AS (
            SELECT unnest(relations)::oid, NULL::oid
             UNION
            SELECT n.* FROM reached AS r, LATERAL (
                SELECT NULL::oid, t.tgfoid FROM idempotency_added_triggers(ARRAY[r.relation::regclass]) AS t
                 UNION ALL
                SELECT i.inhrelid, NULL FROM pg_inherits AS i WHERE i.inhparent = r.relation
                 UNION ALL
                SELECT * FROM @extschema@.idempotency_named_in(r.function)) AS n
        )
        SELECT r.relation::regclass FROM reached AS r WHERE r.relation IS NOT NULL);
END $$;

-- Lists the deferrable triggers on these tables whose function has no fixed search_path.
CREATE FUNCTION @extschema@.idempotency_unsafe_triggers(relations regclass[])
RETURNS TABLE (name name, relation regclass, function text)
LANGUAGE sql STABLE AS $$
    SELECT t.tgname, t.tgrelid::regclass, format('%s.%I()', f.pronamespace::regnamespace, f.proname)
      FROM @extschema@.idempotency_added_triggers(relations) AS t JOIN pg_proc AS f ON f.oid = t.tgfoid
     WHERE t.tgdeferrable
       AND NOT EXISTS (SELECT FROM unnest(f.proconfig) AS setting WHERE starts_with(setting, 'search_path='))
$$;

-- Returns the tables that each call must check if it writes to these, or NULL if there is no need. That includes any
-- other table, because a new trigger on it would not invalidate the plan. The function is volatile, so that it gets a
-- new snapshot, which it cannot above READ COMMITTED.
CREATE FUNCTION @extschema@.idempotency_find_checked_tables(relations regclass[]) RETURNS regclass[]
LANGUAGE plpgsql AS $$
DECLARE
    written regclass[];
BEGIN
    IF current_setting('server_version_num')::int4 < 180000 THEN
        RETURN NULL;
    END IF;
    written := idempotency_written_tables(relations);
    RETURN CASE WHEN NOT written <@ relations
                     OR current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
                     OR EXISTS (SELECT FROM idempotency_added_triggers(relations) AS t WHERE t.tgdeferrable)
                THEN written END;
END $$;

-- Lets the planner evaluate that function.
CREATE FUNCTION @extschema@.idempotency_checked_tables(relations regclass[]) RETURNS regclass[]
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN idempotency_find_checked_tables(relations);
END $$;

-- Raises 42501 if one of the tables has an unsafe trigger, unless the session's role could become the owner anyway.
-- STRICT makes the planner remove a call with NULL.
CREATE FUNCTION @extschema@.idempotency_reject_deferrable(relations regclass[]) RETURNS text
LANGUAGE plpgsql STRICT SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    unsafe record;
BEGIN
    SELECT * INTO unsafe FROM idempotency_unsafe_triggers(relations);
    IF FOUND AND pg_has_role(to_regrole(quote_ident(idempotency_session_role())), quote_ident(current_user)::regrole,
                             'MEMBER') IS NOT TRUE THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('trigger "%s" of table "%s" cannot be deferred in this call', unsafe.name,
                             unsafe.relation),
            DETAIL = 'At COMMIT the trigger would run with the caller''s search_path.',
            HINT = format('Schema-qualify the names in the trigger function, and set its search_path: '
                          'ALTER FUNCTION %s SET search_path = pg_catalog, pg_temp;', unsafe.function);
    END IF;
    RETURN NULL;
END $$;

-- Called when a first call has written to these tables, whose locks now keep a trigger from being created. A call that
-- changes an existing record is not checked, so that no worker loses its outcome. Above READ COMMITTED, the check
-- misses a trigger that is newer than the transaction's snapshot.
CREATE FUNCTION @extschema@.idempotency_check_triggers(VARIADIC relations regclass[]) RETURNS text
LANGUAGE sql
RETURN @extschema@.idempotency_reject_deferrable(@extschema@.idempotency_checked_tables(relations));
