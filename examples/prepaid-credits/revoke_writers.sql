-- Revokes the grants with which a role could create credits by writing
-- to ledger or hold. update.sql runs this file, and reference.md has
-- the command to run after a restore.
--
-- A role with use access keeps its privileges, because it can create
-- credits anyway. One that may read the balances keeps SELECT.

DO $$
DECLARE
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
           AND grantee <> c.relowner
           AND NOT has_function_privilege(coalesce(r.rolname, 'public'),
                       'idempotency.consume_once'::regproc, 'EXECUTE')
         GROUP BY c.oid, grantee, r.rolname
        HAVING bool_or(privilege_type <> 'SELECT')
    LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE',
                       writer.relation, writer.role);
        RAISE WARNING 'revoked the access of % to %',
            writer.role, writer.relation;
        IF writer.may_read THEN
            EXECUTE format('GRANT SELECT ON %s TO %s',
                           writer.relation, writer.role);
        END IF;
        -- The application may have had its privileges as a member.
        FOR member IN
            SELECT oid FROM pg_roles
             WHERE NOT pg_has_role(oid, writer.relowner, 'USAGE')
               AND (writer.grantee = 0
                    OR pg_has_role(oid, writer.grantee, 'USAGE'))
               AND has_function_privilege(oid,
                       'idempotency.consume_once'::regproc, 'EXECUTE')
        LOOP
            EXECUTE format('GRANT %s ON %s TO %s',
                           writer.granted, writer.relation, member);
        END LOOP;
    END LOOP;
END $$;
