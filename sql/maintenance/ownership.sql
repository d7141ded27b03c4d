-- Sets ownership and privileges. No role has a privilege until it is granted, regardless of the default privileges of
-- the server or the schema. In a trusted installation the functions belong to the bootstrap superuser, because the
-- owner of a function can replace it. The tables belong to the installing role, which may call the functions and grant
-- them to others. If the tables belonged to the superuser, a trigger that the installing role creates would run as
-- superuser.

-- The server's placeholder for the owner is not used, because it rejects a role name that contains a quote.
SELECT @extschema@.idempotency_execute(array_agg(format('ALTER TABLE %s OWNER TO %I', c.oid::regclass, r.rolname)))
  FROM pg_extension AS e
  JOIN pg_roles AS r ON r.oid = e.extowner
  JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
  JOIN pg_class AS c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid AND c.relkind = 'r'
 WHERE e.extname = 'idempotency';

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

SELECT @extschema@.idempotency_sync_owner();
