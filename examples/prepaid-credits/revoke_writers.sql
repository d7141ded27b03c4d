-- Revokes the grants with which a role could create credits by writing
-- to ledger or hold, or by calling billing.top_up. update.sql runs this
-- file, and reference.md has the command to run after a restore.
--
-- A role with use access keeps its privileges, because it can create
-- credits anyway. One that may read the balances keeps SELECT.

DO $$
DECLARE
    users oid[] := ARRAY(
        SELECT DISTINCT r.oid FROM pg_roles AS r, (
               SELECT role::oid FROM idempotency.idempotency_grant
                WHERE access = 'use'
               UNION ALL
               SELECT relowner FROM pg_class
                WHERE oid = 'idempotency.account'::regclass) AS granted
         WHERE pg_has_role(r.oid, role, 'USAGE'));
    writer record;
    member regrole;
BEGIN
    FOR writer IN
        SELECT c.oid::regclass AS relation, grantee, c.relowner,
               coalesce(quote_ident(r.rolname), 'PUBLIC') AS role,
               string_agg(privilege_type || columns, ', ') AS granted,
               bool_or(privilege_type || columns = 'SELECT')
               AND has_table_privilege(coalesce(r.rolname, 'public'),
                       'idempotency.account', 'SELECT') AS may_read
          FROM pg_class AS c
         CROSS JOIN LATERAL (
               SELECT '', c.relacl
               UNION ALL
               SELECT format(' (%I)', attname), attacl FROM pg_attribute
                WHERE attrelid = c.oid AND NOT attisdropped
               ) AS acls (columns, acl)
         CROSS JOIN aclexplode(acl)
          LEFT JOIN pg_roles AS r ON r.oid = grantee
         WHERE c.oid IN ('ledger'::regclass, to_regclass('hold'))
           AND NOT pg_has_role(grantee, c.relowner, 'USAGE')
           AND grantee <> ALL (users)
         GROUP BY c.oid, grantee, r.rolname
        HAVING bool_or(privilege_type <> 'SELECT')
    LOOP
        IF NOT pg_has_role(writer.relowner, 'USAGE') THEN
            RAISE 'must be owner of table %', writer.relation
                USING HINT = 'Run this as a member of both owners.';
        END IF;
        -- REVOKE would miss another grantor's grant, or would also take
        -- what the writer has passed on, perhaps to the application.
        SELECT a.grantor INTO member
          FROM pg_class AS c JOIN pg_attribute ON attrelid = c.oid,
               aclexplode(relacl || attacl) AS a
         WHERE c.oid = writer.relation AND a.grantor <> relowner
           AND writer.grantee IN (a.grantor, a.grantee);
        IF FOUND THEN
            RAISE 'role % has passed on its privileges on %',
                member, writer.relation
                USING HINT = 'Revoke its grant option, and grant those '
                             'privileges as the owner instead.';
        END IF;
        EXECUTE format('REVOKE ALL ON %s FROM %s',
                       writer.relation, writer.role);
        RAISE WARNING 'revoked the access of % to %',
            writer.role, writer.relation;
        IF writer.may_read THEN
            EXECUTE format('GRANT SELECT ON %s TO %s',
                           writer.relation, writer.role);
        END IF;
        -- The application may have had its privileges as a member.
        FOR member IN
            SELECT oid FROM unnest(users) AS oid
             WHERE NOT pg_has_role(oid, writer.relowner, 'USAGE')
               AND (writer.grantee = 0
                    OR pg_has_role(oid, writer.grantee, 'USAGE'))
        LOOP
            EXECUTE format('GRANT %s ON %s TO %s',
                           writer.granted, writer.relation, member);
        END LOOP;
    END LOOP;
END $$;

-- entry_points.sql gives no role both of these wrappers, but default
-- privileges do.
DO $$
DECLARE
    role oid;
    name text;
    callers oid[];
BEGIN
    FOR role IN
        SELECT grantee FROM pg_proc, aclexplode(proacl)
         WHERE pronamespace = to_regnamespace('billing')
           AND proname IN ('top_up', 'hold') AND grantee <> proowner
           AND pg_get_userbyid(grantee) <> 'webhook'
         GROUP BY grantee HAVING count(DISTINCT proname) = 2
    LOOP
        name := coalesce(nullif(role, 0)::regrole::text, 'PUBLIC');
        EXECUTE 'REVOKE ALL ON FUNCTION billing.top_up FROM ' || name;
        SELECT array_agg(grantee) INTO callers
          FROM pg_proc, aclexplode(proacl)
         WHERE oid = 'billing.top_up'::regproc AND grantee <> proowner;
        IF callers IS NULL THEN
            RAISE 'no role could call billing.top_up without %', name
                USING HINT = 'If that is your webhook, revoke its other '
                             'wrappers. Otherwise, revoke this one.';
        ELSIF role = ANY (callers) THEN
            RAISE 'could not revoke billing.top_up from %', name
                USING HINT = 'Revoke it as the role that granted it.';
        END IF;
        RAISE WARNING 'revoked the access of % to billing.top_up', name;
    END LOOP;
END $$;
