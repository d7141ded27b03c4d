-- Prints statements that create look-alikes of the extension's routines in schema public. A look-alike raises an error.
--
-- For each parameter there is one for text and for every type that converts to it implicitly, so a call with any other
-- argument type than the declared one prefers a look-alike or is ambiguous. So is a call that omits a default.
-- If the variable only_text is true, each internal routine has one look-alike, which takes only text.
SET search_path = pg_catalog;
WITH routine AS (
    SELECT p.oid, p.proname, p.prokind, p.pronargs, p.pronargdefaults, ARRAY(SELECT unnest(p.proargtypes)) AS types,
           -- The extension's types may not exist yet when a look-alike is created.
           COALESCE((SELECT 'TABLE (' || string_agg(format('%I %s', a.name, a.type::regtype), ', ' ORDER BY a.n) || ')'
                       FROM unnest(p.proargnames, p.proallargtypes, p.proargmodes) WITH ORDINALITY AS a (name, type, mode, n)
                      WHERE a.mode IN ('o', 'b') AND p.prokind = 'f' AND a.type < 16384),
                    regexp_replace(pg_get_function_result(p.oid), 'public\.\w+', 'record')) AS result
      FROM pg_proc AS p JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
      JOIN pg_extension AS e ON e.oid = d.refobjid AND e.extname = 'idempotency'
     WHERE p.pronargs > 0 AND 'internal'::regtype <> ALL (p.proargtypes)
), conversion (source, target) AS (
    SELECT c.castsource, c.casttarget FROM pg_cast AS c JOIN pg_type AS t ON t.oid = c.castsource
     WHERE c.castcontext = 'i' AND t.typcategory <> 'Z'
), other (source, target) AS (
    TABLE conversion
    UNION SELECT s.typarray, t.typarray FROM conversion AS c
      JOIN pg_type AS s ON s.oid = c.source JOIN pg_type AS t ON t.oid = c.target WHERE s.typarray <> 0
    UNION SELECT 'record'::regtype, t.oid FROM pg_type AS t WHERE t.typtype = 'c'
    UNION SELECT 'text'::regtype, t.oid FROM pg_type AS t
), variant AS (
    SELECT r.oid, r.types[:n - 1] || o.source || r.types[n + 1:] AS types
      FROM routine AS r, generate_series(1, r.pronargs) AS n, other AS o WHERE o.target = r.types[n] AND NOT :only_text
    UNION SELECT r.oid, r.types[:r.pronargs - n] FROM routine AS r, generate_series(1, r.pronargdefaults) AS n
     WHERE NOT :only_text
    UNION SELECT r.oid, array_fill('text'::regtype::oid, ARRAY[r.pronargs]) FROM routine AS r
     WHERE starts_with(r.proname, 'idempotency_')
)
SELECT DISTINCT ON (r.proname, v.types)
       format('CREATE %s public.%I(%s) %s LANGUAGE plpgsql AS $$ BEGIN RAISE %L, current_user; END $$;',
              CASE r.prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, r.proname,
              array_to_string(v.types::regtype[], ', '),
              'RETURNS ' || r.result,
              format('a look-alike of %s(%s) ran as %%', r.proname, array_to_string(v.types::regtype[], ', ')))
  FROM variant AS v JOIN routine AS r USING (oid)
 WHERE NOT EXISTS (SELECT FROM routine AS o WHERE o.proname = r.proname AND o.types = v.types);
