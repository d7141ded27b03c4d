-- The installed version and its objects. They are recorded in functions, because a table would be part of a data-only
-- dump, which must load into the extension.

-- Returns the installed version of the SQL edition. The installer reads it to recognize an update or a downgrade.
CREATE FUNCTION @extschema@.idempotency_sql_version() RETURNS text
LANGUAGE sql STABLE PARALLEL SAFE
RETURN '@version@';

-- The installed objects in the syntax of DROP, such as 'TABLE account'. The installer fills in the list.
CREATE FUNCTION @extschema@.idempotency_sql_objects() RETURNS text[]
LANGUAGE sql STABLE PARALLEL SAFE
RETURN @objects@::text[];

-- Maps each table, index and trigger, such as 'TABLE account', to the statements that define it, with {schema} for the
-- schema. The installer fills in the value, and idempotency_drift() compares it with the catalog.
CREATE FUNCTION @extschema@.idempotency_sql_parts() RETURNS jsonb
LANGUAGE sql STABLE PARALLEL SAFE
RETURN @parts@::jsonb;

-- Lists the edition's routines, tables and views, with the owner and the access control list of each. object is the
-- recorded kind and name, such as 'VIEW idempotency_keys'. target is the object as GRANT names it, which is valid with
-- any search_path. owner is NULL if the object is missing.
CREATE FUNCTION @extschema@.idempotency_sql_acls(OUT object text, OUT target text, OUT owner oid, OUT acl aclitem[])
RETURNS SETOF record
LANGUAGE sql STABLE SET search_path FROM CURRENT AS $$
    SELECT o, format('%s %s', replace(n.kind, 'VIEW', 'TABLE'), q.qualified_name),
           COALESCE(p.proowner, c.relowner),
           -- A routine without a list has the default privileges. For a relation, acldefault() is NULL too.
           -- aclexplode() would decompress a long list for each entry, so the slice [:] does that once. It rejects an
           -- empty slice, which therefore becomes NULL.
           NULLIF((COALESCE(p.proacl, acldefault('f', p.proowner), c.relacl))[:], '{}')
      FROM unnest(idempotency_sql_objects()) AS o
     CROSS JOIN LATERAL (SELECT split_part(o, ' ', 1), substr(o, strpos(o, ' ') + 1)) AS n (kind, name)
      -- Each object is in one of these two catalogs. OFFSET 0 makes the planner look it up by its OID.
      LEFT JOIN LATERAL (SELECT * FROM pg_proc AS p
                          WHERE p.oid = CASE WHEN n.kind IN ('FUNCTION', 'PROCEDURE') THEN to_regprocedure(n.name) END
                         OFFSET 0) AS p ON true
      LEFT JOIN LATERAL (SELECT * FROM pg_class AS c
                          WHERE c.oid = CASE WHEN n.kind IN ('TABLE', 'VIEW') THEN to_regclass(n.name) END
                         OFFSET 0) AS c ON true
     -- For a routine, pg_identify_object() also qualifies the types of the arguments.
     CROSS JOIN LATERAL (SELECT COALESCE((pg_identify_object('pg_proc'::regclass, p.oid, 0)).identity,
                                         format('%I.%s', current_schema(), n.name))) AS q (qualified_name)
     WHERE n.kind IN ('FUNCTION', 'PROCEDURE', 'TABLE', 'VIEW')
$$;
