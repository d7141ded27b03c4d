-- Turns definitions into executable statements, and sets objects, new_objects and parts.
DECLARE
    statement pg_catalog.text;
BEGIN
    -- An editor or Git may have given this file CRLF line ends.
    FOR n IN 1..array_length(definitions, 1) LOOP
        definitions[n][2] := btrim(replace(definitions[n][2], E'\r', ''), E'\n ');
    END LOOP;
    objects := ARRAY(SELECT DISTINCT definitions[n][1] COLLATE "C" FROM generate_subscripts(definitions, 1) AS n
                      ORDER BY 1);
    new_objects := ARRAY(SELECT unnest(objects) EXCEPT SELECT unnest(old_objects));
    -- Collect the definitions that idempotency_sql_parts() records, and then fill in each statement's placeholders.
    SELECT jsonb_object_agg(p.object, replace(p.statements, '@extschema@', '{schema}')) INTO parts
      FROM (SELECT definitions[n][1], string_agg(definitions[n][2], '; ' ORDER BY n)
              FROM generate_subscripts(definitions, 1) AS n
             WHERE definitions[n][1] ~ '^(TABLE|INDEX|TRIGGER) ' GROUP BY 1) AS p (object, statements);
    FOR n IN 1..array_length(definitions, 1) LOOP
        statement := definitions[n][2];
        IF starts_with(definitions[n][1], 'FUNCTION idempotency_sql_') THEN
            statement := replace(statement, '@objects@', quote_literal(objects));
            statement := replace(statement, '@parts@', quote_literal(parts));
        END IF;
        IF definitions[n][1] = ANY (old_objects) THEN
            statement := regexp_replace(statement, '^CREATE', 'CREATE OR REPLACE');
        END IF;
        -- Restore the three characters that the generator escaped, which drivers and migration tools read as
        -- parameters.
        statement := replace(replace(statement, '@percent@', chr(37)), '@question@', chr(63));
        statement := replace(statement, '@colon@', chr(58));
        definitions[n][2] := replace(replace(statement, '''@extschema@', '''' || replace(target, '''', '''''')),
                                     '@extschema@', target);
    END LOOP;
END;
