-- All that the catalogs have of the extension, a line an item: of two databases that are to be equal the lines are.
\pset footer off
SET search_path = pg_catalog;
SET timezone = 'UTC';
CREATE TEMP VIEW member AS
    WITH RECURSIVE m (classid, objid) AS (
        SELECT d.classid, d.objid FROM pg_depend AS d JOIN pg_extension AS e ON e.oid = d.refobjid
         WHERE d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND e.extname = 'idempotency'
        UNION
        -- Indexes, constraints, triggers, defaults, row types.
        SELECT d.classid, d.objid FROM m JOIN pg_depend AS d ON d.refclassid = m.classid AND d.refobjid = m.objid
         WHERE d.deptype IN ('a', 'i', 'P', 'S')
    )
    SELECT m.classid, m.objid, o.type, o.identity FROM m, pg_identify_object(m.classid, m.objid, 0) AS o
     -- Their names have numbers.
     WHERE o.identity NOT LIKE 'pg_toast%' AND o.identity NOT LIKE '"RI_ConstraintTrigger%';
CREATE FUNCTION pg_temp.sorted(acl aclitem[]) RETURNS text LANGUAGE sql AS
    $$ SELECT string_agg(a::text, ' ' ORDER BY a::text COLLATE "C") FROM unnest(acl) AS a $$;

SELECT string_agg(line, E'\n' ORDER BY line COLLATE "C") FROM (
    SELECT concat_ws(' | ', 'extension', extversion, extnamespace::regnamespace, extowner::regrole, extrelocatable) FROM pg_extension WHERE extname = 'idempotency'
    UNION ALL
    SELECT concat_ws(' | ', 'dumped', c.config::regclass, c.condition) FROM pg_extension, unnest(extconfig, extcondition) AS c (config, condition) WHERE extname = 'idempotency'
    UNION ALL
    SELECT concat_ws(' | ', 'member', type, identity) FROM member
    UNION ALL
    SELECT concat_ws(' | ', 'comment', m.type, m.identity, nullif(d.objsubid, 0), d.description)
      FROM member AS m JOIN pg_description AS d ON d.classoid = m.classid AND d.objoid = m.objid
    UNION ALL
    SELECT concat_ws(' | ', 'initial privileges', m.type, m.identity, nullif(i.objsubid, 0), pg_temp.sorted(i.initprivs))
      FROM member AS m JOIN pg_init_privs AS i ON i.classoid = m.classid AND i.objoid = m.objid
     -- Revoking default privileges leaves an explicit ACL that is equivalent to none.
     WHERE NOT EXISTS (SELECT FROM pg_class AS c WHERE m.classid = 'pg_class'::regclass AND c.oid = m.objid AND i.initprivs = acldefault('r', c.relowner))
    UNION ALL
    SELECT concat_ws(' | ', 'function', m.identity, p.proowner::regrole, coalesce(pg_temp.sorted(p.proacl), 'no acl'), pg_get_functiondef(p.oid))
      FROM member AS m JOIN pg_proc AS p ON m.classid = 'pg_proc'::regclass AND p.oid = m.objid
    UNION ALL
    SELECT concat_ws(' | ', 'relation', m.identity, c.relkind, c.relowner::regrole, pg_temp.sorted(coalesce(c.relacl, acldefault('r', c.relowner))), c.relpersistence, c.reloptions,
               c.relreplident, c.relrowsecurity, c.relforcerowsecurity, c.relam, c.reltablespace,
               CASE c.relkind WHEN 'v' THEN pg_get_viewdef(c.oid) WHEN 'i' THEN concat_ws(' ', pg_get_indexdef(c.oid), i.indisprimary, i.indisvalid, i.indisclustered) END)
      FROM member AS m JOIN pg_class AS c ON m.classid = 'pg_class'::regclass AND c.oid = m.objid LEFT JOIN pg_index AS i ON i.indexrelid = c.oid
    UNION ALL
    SELECT concat_ws(' | ', 'column', m.identity, a.attnum, a.attname, format_type(a.atttypid, a.atttypmod), a.attcollation::regcollation, a.attnotnull,
               pg_get_expr(d.adbin, d.adrelid), a.attidentity, a.attgenerated, a.attstorage, nullif(a.attcompression, ''), pg_temp.sorted(a.attacl),
               -- Which some minor versions write for themselves.
               (SELECT string_agg(o, ' ') FROM unnest(a.attoptions) AS o WHERE o NOT LIKE 'pg\_attver=%'), a.attisdropped)
      FROM member AS m JOIN pg_attribute AS a ON m.classid = 'pg_class'::regclass AND a.attrelid = m.objid AND a.attnum > 0
      LEFT JOIN pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    UNION ALL
    -- The NULL for a column that an update has added after the contracts' constraint is printed without its type.
    SELECT concat_ws(' | ', 'constraint', m.identity, replace(pg_get_constraintdef(c.oid), 'wait_timeout, NULL::boolean', 'wait_timeout, NULL'), c.convalidated)
      FROM member AS m JOIN pg_constraint AS c ON m.classid = 'pg_constraint'::regclass AND c.oid = m.objid
    UNION ALL
    SELECT concat_ws(' | ', 'trigger', m.identity, t.tgenabled, pg_get_triggerdef(t.oid))
      FROM member AS m JOIN pg_trigger AS t ON m.classid = 'pg_trigger'::regclass AND t.oid = m.objid WHERE NOT t.tgisinternal
    UNION ALL
    SELECT concat_ws(' | ', 'type', m.identity, t.typowner::regrole, pg_temp.sorted(t.typacl), t.typtype, t.typnotnull, t.typdefault,
               (SELECT string_agg(e.enumlabel, ',' ORDER BY e.enumsortorder) FROM pg_enum AS e WHERE e.enumtypid = t.oid))
      FROM member AS m JOIN pg_type AS t ON m.classid = 'pg_type'::regclass AND t.oid = m.objid
) AS all_of_it (line);
