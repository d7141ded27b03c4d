-- Sets ownership and privileges. No role has a privilege until it is granted, regardless of the default privileges of
-- the server or the schema. In a trusted installation the functions belong to the bootstrap superuser, because the
-- owner of a function can replace it. The tables belong to the installing role, which may call the functions and grant
-- them to others. If the tables belonged to the superuser, a trigger that the installing role creates would run as
-- superuser.

-- Lists the extension's routines, tables and views. kind and name are in the syntax of ALTER EXTENSION ADD. A routine
-- without an access control list gets the default one, which shows that PUBLIC may execute it.
CREATE FUNCTION @extschema@.idempotency_member(OUT kind text, OUT name text, OUT owner oid, OUT acl aclitem[])
RETURNS SETOF record
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- idempotency_object() explains the slice.
    SELECT o.kind, o.name, o.owner, NULLIF(o.acl[:], '{}')
      FROM pg_extension AS e
      JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
     CROSS JOIN LATERAL (
           SELECT 'ROUTINE', p.oid::regprocedure::text, p.proowner, COALESCE(p.proacl, acldefault('f', p.proowner))
             FROM pg_proc AS p
            WHERE d.classid = 'pg_proc'::regclass AND p.oid = d.objid
            UNION ALL
           SELECT CASE c.relkind WHEN 'v' THEN 'VIEW' ELSE 'TABLE' END, c.oid::regclass::text, c.relowner, c.relacl
             FROM pg_class AS c
            WHERE d.classid = 'pg_class'::regclass AND c.oid = d.objid
              AND c.relkind = ANY (ARRAY['r', 'p', 'v']::"char"[])
           ) AS o (kind, name, owner, acl)
     WHERE e.extname = 'idempotency';
END;
COMMENT ON FUNCTION @extschema@.idempotency_member() IS
    'Internal: routines, tables and views of the extension, with their owners and access control lists';

-- A dump does not name the owner of an extension's tables, so a restore gives them to the superuser who runs it. That
-- superuser calls this function to return them to an ordinary role. The role must be named, because it cannot be
-- inferred: a superuser may deliberately install into another role's schema.
--
-- Changing the tables' owner is not enough. pg_dump writes only the privileges that differ from those that an object
-- had when it joined the extension. So steps 3 to 5 make the functions and views look as if new_owner had installed
-- them, which keeps later dumps restorable.
-- 1. Reject a caller who is not a superuser, a role that does not exist, and tables that Citus has distributed.
--    idempotency_grant_change stands for all of them, because they are distributed together.
-- 2. Transfer the tables, which must belong to a superuser or already to new_owner.
-- 3. Revoke the privileges on the functions and views from every role but their owner. That takes three statements:
--    one gives each grantor the grant option, one revokes with CASCADE, and one does both for the views' columns.
-- 4. Raise an error if any of those privileges remains.
-- 5. Give new_owner the grant option. Then remove each function and view from the extension and add it again, which
--    records its current privileges as the initial ones.
-- 6. Grant new_owner USAGE on the schema, and restore the privileges of the roles in idempotency_grant.
--
-- GRANT and REVOKE call a view a TABLE, hence the calls of replace(). The SET clause for Citus keeps the commands on
-- this node, which is a separate installation until the tables are distributed.
CREATE FUNCTION @extschema@.idempotency_set_owner(new_owner regrole) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE COST 1000
SET search_path = pg_catalog, pg_temp
SET citus.enable_ddl_propagation = off
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('42501'::text,
               'must be superuser to set the owner of the tables of extension "idempotency"'::text,
               'The owner needs the grant option on the extension''s functions, which only a superuser can give.'::text,
               NULL::text)
      FROM pg_roles AS r
     WHERE r.rolname = CURRENT_USER AND NOT r.rolsuper;
    SELECT @extschema@.idempotency_raise('22023'::text, 'new_owner must be an existing role'::text,
               'Name the role that created the extension in the original database.'::text,
               'idempotency_invalid_argument'::text)
     WHERE NOT EXISTS (SELECT FROM pg_roles AS r WHERE r.oid = new_owner::oid);
    SELECT @extschema@.idempotency_raise('55000'::text, 'cannot set the owner of distributed tables'::text,
               'Set the owner before calling distribute_idempotency().'::text, 'idempotency_wrong_state'::text)
     WHERE @extschema@.idempotency_is_distributed('@extschema@.idempotency_grant_change'::regclass);
    -- Serialize grant changes, because they all update the same system catalog rows.
    SELECT @extschema@.idempotency_execute(ARRAY[format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::regclass)]);
    -- Only a superuser's tables are transferred. An ordinary role's triggers would start to run as the new owner.
    SELECT CASE WHEN r.rolsuper
                THEN @extschema@.idempotency_execute(ARRAY[format('ALTER TABLE %s OWNER TO %s', m.name, new_owner)])
                ELSE @extschema@.idempotency_raise('55000'::text,
                         format('the tables of extension "idempotency" belong to role %s', r.oid::regrole),
                         'To replace an owner that is not a superuser, run REASSIGN OWNED first.'::text,
                         'idempotency_wrong_state'::text) END
      FROM @extschema@.idempotency_member() AS m
      JOIN pg_roles AS r ON r.oid = m.owner
     WHERE m.kind = 'TABLE' AND m.owner <> new_owner::oid;
    -- A privilege is revoked through its grantor's grant option, so a grantor that has lost it briefly gets it back.
    SELECT @extschema@.idempotency_execute(array_agg(DISTINCT format('GRANT ALL ON %s %s TO %s WITH GRANT OPTION',
               replace(m.kind, 'VIEW', 'TABLE'), m.name, a.grantor::regrole)))
      FROM @extschema@.idempotency_member() AS m
     CROSS JOIN LATERAL aclexplode(m.acl) AS a
     WHERE m.kind <> 'TABLE' AND a.grantor <> m.owner;
    -- pg_dump writes the difference between an object's privileges and those that it had when it joined the extension.
    -- That difference must contain the stored grants, but not the owner's grant option, which the owner could not
    -- restore. So each function and view joins the extension again, with only the privileges of a new installation.
    SELECT @extschema@.idempotency_execute(array_agg(r.command))
      FROM (SELECT format('REVOKE ALL ON %s %s FROM %s CASCADE', replace(m.kind, 'VIEW', 'TABLE'), m.name,
                          string_agg(CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, ', '))
              FROM @extschema@.idempotency_member() AS m
             CROSS JOIN LATERAL aclexplode(m.acl) AS a
             WHERE m.kind <> 'TABLE' AND a.grantee <> m.owner
             GROUP BY m.kind, m.name) AS r (command);
    -- CASCADE does not extend from a view to its columns, so a column privilege is revoked through a grant option on
    -- that column.
    SELECT @extschema@.idempotency_execute(array_agg(format(
               'GRANT ALL (%1$I) ON %2$s TO %3$s WITH GRANT OPTION; REVOKE ALL (%1$I) ON %2$s FROM %3$s, %4$s CASCADE',
               c.attname, m.name, a.grantor::regrole,
               CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)))
      FROM @extschema@.idempotency_member() AS m
      JOIN pg_attribute AS c ON c.attrelid::regclass::text = m.name
     CROSS JOIN LATERAL aclexplode(c.attacl) AS a
     WHERE m.kind = 'VIEW';
    -- CASCADE has no effect while the grantor is a superuser or inherits the grant option. A privilege that remained
    -- would survive revoke_idempotency(), and later dumps would omit it.
    SELECT @extschema@.idempotency_raise('55000'::text,
               format('cannot revoke a privilege that role %s granted on %s', p.grantor::regrole, p.object),
               'That role is a superuser or inherits the grant option. Run ALTER ROLE ... NOSUPERUSER, or revoke the '
               'membership by which it has the grant option.'::text,
               'idempotency_wrong_state'::text)
      FROM @extschema@.idempotency_member() AS m
     CROSS JOIN LATERAL (
           SELECT a.grantor, format('%s %s', lower(m.kind), m.name)
             FROM aclexplode(m.acl) AS a
            WHERE m.kind <> 'TABLE' AND a.grantee <> m.owner
            UNION ALL
           SELECT a.grantor, format('column %I of view %s', c.attname, m.name)
             FROM pg_attribute AS c, aclexplode(c.attacl) AS a
            WHERE m.kind = 'VIEW' AND c.attrelid::regclass::text = m.name
           ) AS p (grantor, object);
    SELECT @extschema@.idempotency_execute(array_agg(format(
               'GRANT %s TO %s WITH GRANT OPTION', o.privilege, new_owner)))
      FROM @extschema@.idempotency_object() AS o
     WHERE o.is_called;
    SELECT @extschema@.idempotency_execute(array_agg(format(
               'ALTER EXTENSION idempotency DROP %1$s %2$s; ALTER EXTENSION idempotency ADD %1$s %2$s',
               m.kind, m.name)))
      FROM @extschema@.idempotency_member() AS m
     WHERE m.kind <> 'TABLE';
    SELECT @extschema@.idempotency_grant_usage(new_owner);
    SELECT @extschema@.idempotency_sync_owner();
END;
COMMENT ON FUNCTION @extschema@.idempotency_set_owner(regrole) IS
    'Transfers the tables from a superuser to a role, as after a restore, gives that role the owner''s privileges, and '
    'reapplies all grants; for a superuser. Errors: 22023 no such role, 42501 not a superuser, 55000 the tables are '
    'distributed or belong to another ordinary role, or a privilege on a function or view cannot be revoked';

-- The installation ends with three statements. The first gives the extension's tables to the installing role. The
-- server's placeholder for that role is not used, because it rejects a role name that contains a quote.
SELECT @extschema@.idempotency_execute(array_agg(format('ALTER TABLE %s OWNER TO %I', c.oid::regclass, r.rolname)))
  FROM pg_extension AS e
  JOIN pg_roles AS r ON r.oid = e.extowner
  JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
  JOIN pg_class AS c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid AND c.relkind = 'r'
 WHERE e.extname = 'idempotency';

-- ALTER DEFAULT PRIVILEGES may have given other roles privileges on the new routines, tables and views. The second
-- statement revokes them from every role but the object's owner.
SELECT @extschema@.idempotency_execute(array_agg(DISTINCT format('REVOKE ALL ON %s FROM %s CASCADE', o.name,
           CASE WHEN a.grantee = 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)))
  FROM pg_extension AS e
  JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
 CROSS JOIN LATERAL (
       SELECT concat(CASE WHEN p.prokind = 'p' THEN 'PROCEDURE ' ELSE 'FUNCTION ' END, p.oid::regprocedure), p.proowner,
              p.proacl
         FROM pg_proc AS p
        WHERE d.classid = 'pg_proc'::regclass AND p.oid = d.objid
        UNION ALL
       SELECT concat('TABLE ', c.oid::regclass), c.relowner, c.relacl
         FROM pg_class AS c
        WHERE d.classid = 'pg_class'::regclass AND c.oid = d.objid AND c.relkind = ANY (ARRAY['r', 'v']::"char"[])
       ) AS o (name, owner, acl)
 CROSS JOIN LATERAL aclexplode(o.acl) AS a
 WHERE e.extname = 'idempotency' AND a.grantee <> o.owner;

-- The third revokes PUBLIC's default privilege to execute functions, and gives the table owner the grant option.
SELECT @extschema@.idempotency_sync_owner();
