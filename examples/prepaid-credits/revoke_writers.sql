-- Revokes the grants with which a role could create credits by writing
-- to ledger or hold. update.sql runs this file. Also run it after a
-- restore, which applies the target database's default privileges.
--
-- A role with use access keeps its grants, because it can create
-- credits anyway. One that may read the balances keeps SELECT.

DO $$
DECLARE
    writer record;
BEGIN
    FOR writer IN
        SELECT c.oid::regclass AS relation,
               coalesce(quote_ident(r.rolname), 'PUBLIC') AS role,
               bool_or(privilege_type = 'SELECT')
               AND has_table_privilege(coalesce(r.rolname, 'public'),
                       'idempotency.account', 'SELECT') AS may_read
          FROM pg_class AS c
         CROSS JOIN aclexplode(c.relacl)
          LEFT JOIN pg_roles AS r ON r.oid = grantee
         WHERE c.oid IN ('ledger'::regclass, to_regclass('hold'))
           AND grantee <> c.relowner
           AND NOT has_function_privilege(coalesce(r.rolname, 'public'),
                       'idempotency.consume_once'::regproc, 'EXECUTE')
         GROUP BY c.oid, r.rolname
        HAVING bool_or(privilege_type <> 'SELECT')
    LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE',
                       writer.relation, writer.role);
        IF writer.may_read THEN
            EXECUTE format('GRANT SELECT ON %s TO %s',
                           writer.relation, writer.role);
        END IF;
        RAISE WARNING 'revoked the access of % to %',
            writer.role, writer.relation;
    END LOOP;
END $$;
