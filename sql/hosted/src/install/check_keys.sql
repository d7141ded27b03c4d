-- Rejects an update if the key of a record table was changed.
DECLARE
    problems pg_catalog.text;
    duplicates_queries pg_catalog.text;
BEGIN
    -- Calls need an index that ON CONFLICT can use on exactly the columns of each record table's key. Calls before
    -- 0.16.0 also accepted a key with other columns, so an update would make them fail. Running the installed version
    -- again changes no call, and only warns, because applications do that at every start.
    -- The hint has its own queries, because verify_idempotency() still reads a table that was renamed and replaced.
    SELECT string_agg('Table ' || t.name || ' needs PRIMARY KEY (' || key || ').', ' ' ORDER BY t.n),
           string_agg('SELECT ' || key || ', count(*) FROM ' || target || '.' || t.name || ' GROUP BY ' || key
                      || ' HAVING count(*) > 1;', E'\n' ORDER BY t.n)
      INTO problems, duplicates_queries
      FROM unnest('{request_result,processed_message,accepted_message,accepted_position,idempotency_record}'::text[])
               WITH ORDINALITY AS t (name, n),
           substring(parts ->> ('TABLE ' || t.name) FROM 'PRIMARY KEY [(]([^)]*)') AS key,
           string_to_array(key, ', ') AS columns
     WHERE installed_version <> '@version@' AND 'TABLE ' || t.name = ANY (old_objects)
       AND (SELECT bool_and(i.indimmediate) FROM pg_index AS i
             WHERE i.indrelid = to_regclass(t.name) AND i.indisunique AND i.indisvalid AND i.indpred IS NULL
               AND i.indnkeyatts = cardinality(columns)
               AND columns <@ ARRAY(SELECT a.attname::text FROM pg_attribute AS a
                                     WHERE a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1]))
           ) IS NOT TRUE;
    IF problems IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = 'cannot update "idempotency", because a table in schema ' || target || ' has a changed key',
            DETAIL = problems,
            HINT = 'Restore each key, in a table that is not partitioned by time and has no deferrable constraint on '
                   'those columns. Then run the update again. If you replace a table, stop the application, copy the '
                   'rows, and drop the old table with CASCADE, or the update can fail (42P13). CASCADE also drops the '
                   'views, functions and foreign keys that depend on that table. The update recreates the edition''s '
                   'views and functions, but not yours. Retries may have repeated their work, so first look for '
                   'duplicates:' || E'\n' || duplicates_queries;
    END IF;
END;
