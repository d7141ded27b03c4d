-- Lists, as JSON, the public functions, views, composite types, tables and settings that the reference must describe.
-- Objects whose comment begins with "Internal:" are omitted; the reference may still name them.
LOAD 'idempotency';
-- Prints the extension's types without their schema.
SET search_path = idempotency, public;
WITH member AS (
    SELECT d.classid, d.objid FROM pg_depend AS d JOIN pg_extension AS e ON e.oid = d.refobjid
     WHERE d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND e.extname = 'idempotency'
), entry (kind, name, signature, parts) AS (
    SELECT 'function', p.proname,
           -- The manual's notation: no OUT arguments, no modes except INOUT, and no casts on defaults.
           regexp_replace(regexp_replace(regexp_replace(
               format('%s(%s)%s', p.proname, pg_get_function_arguments(p.oid), ' → ' || pg_get_function_result(p.oid)),
               '\m(IN|DEFAULT) ', '\1 ', 'g'), '::[a-z]+(\[\])?', '', 'g'), ', OUT [^,)]+|\mIN ', '', 'g'),
           (SELECT array_agg(a.name) FROM unnest(p.proargnames, p.proargmodes) AS a (name, mode)
             WHERE COALESCE(a.mode, 'i') IN ('i', 'b'))
      FROM member AS m JOIN pg_proc AS p ON m.classid = 'pg_proc'::regclass AND p.oid = m.objid
     WHERE COALESCE(obj_description(p.oid, 'pg_proc'), '') NOT LIKE 'Internal: %'
    UNION ALL
    SELECT CASE c.relkind WHEN 'v' THEN 'view' WHEN 'c' THEN 'type' ELSE 'table' END, c.relname, NULL,
           CASE WHEN c.relkind <> 'r' THEN
               (SELECT array_agg(a.attname) FROM pg_attribute AS a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped)
           END
      FROM pg_class AS c
     WHERE c.relkind IN ('v', 'r', 'c')
       AND COALESCE(obj_description(c.oid, 'pg_class'), '') NOT LIKE 'Internal: %'
       AND (EXISTS (SELECT FROM member AS m WHERE m.classid = 'pg_class'::regclass AND m.objid = c.oid)
            OR EXISTS (SELECT FROM member AS m WHERE m.classid = 'pg_type'::regclass AND m.objid = c.reltype))
    UNION ALL
    SELECT 'setting', name, NULL, NULL FROM pg_settings WHERE name LIKE 'idempotency.%'
)
SELECT json_build_object(
           'entries', (SELECT json_agg(json_build_object(
                                  'kind', kind, 'name', name, 'signature', replace(replace(signature, 'DEFAULT NULL', 'default null'), 'DEFAULT', 'default'),
                                  'parts', COALESCE(parts, '{}')) ORDER BY kind, name) FROM entry),
           'others', (SELECT json_agg(p.proname) FROM member AS m JOIN pg_proc AS p ON m.classid = 'pg_proc'::regclass AND p.oid = m.objid));
