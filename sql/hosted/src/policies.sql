-- Rejects a call that would ignore a policy on account. Calls run as the owner, to whom a policy does not apply.
--
-- The check is behind a condition that the planner evaluates, so that a table without policies costs a call nothing;
-- see sql/README.md. The condition is true if in doubt, because a plan outlives the snapshot with which it was made.

-- Whether a table may have row-level security. A nonzero xmax means that the snapshot may miss a newer catalog row.
CREATE FUNCTION @extschema@.idempotency_may_have_policies(relation regclass) RETURNS bool
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM pg_class AS c WHERE c.oid = relation AND NOT c.relrowsecurity AND c.xmax = 0);
END $$;

-- Lists the policies on account that apply to a role in a command: SELECT (r) or UPDATE (w).
CREATE FUNCTION @extschema@.idempotency_policies(role oid, command "char")
RETURNS TABLE (name name, is_permissive bool, conditions text[])
LANGUAGE sql STABLE AS $$
    SELECT p.polname, p.polpermissive,
           ARRAY[COALESCE(pg_get_expr(p.polqual, c.oid), 'true'), COALESCE(pg_get_expr(p.polwithcheck, c.oid), 'true')]
      FROM pg_class AS c JOIN pg_policy AS p ON p.polrelid = c.oid JOIN pg_roles AS r ON r.oid = role
     WHERE c.oid = 'account'::regclass AND c.relrowsecurity AND p.polcmd IN (command, '*') AND NOT r.rolbypassrls
       AND EXISTS (SELECT FROM unnest(p.polroles) AS named
                    WHERE CASE WHEN named = 0 THEN true ELSE pg_has_role(role, named, 'USAGE') END)
$$;

-- Lists those that limit the role to some accounts. A constant policy only allows or denies direct access. tests_role
-- says whether the condition asks for the current role.
CREATE FUNCTION @extschema@.idempotency_limiting_policies(role oid, command "char")
RETURNS TABLE (name name, tests_role bool)
LANGUAGE sql STABLE AS $$
    WITH policy AS (SELECT * FROM @extschema@.idempotency_policies(role, command))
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
           AND (NOT is_forced
                -- The caller may read no account, so the owner's policies would show it too much.
                OR (SELECT bool_or(p.is_permissive AND p.conditions[1] <> 'false')
                           AND bool_and(p.is_permissive OR p.conditions[1] <> 'false')
                      FROM idempotency_policies(caller, 'r') AS p) IS NOT TRUE
                OR EXISTS (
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
