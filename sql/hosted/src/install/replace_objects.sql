-- Creates and replaces the objects, and drops the obsolete ones.
DECLARE
    definition pg_catalog.text[];
    obsolete pg_catalog.text;
BEGIN
    -- Create new objects, and replace installed routines and views. An unrelated object of the same name causes an
    -- error.
    FOREACH definition SLICE 1 IN ARRAY definitions LOOP
        IF definition[1] = ANY (new_objects) OR definition[1] ~ '^(FUNCTION|PROCEDURE) '
           OR starts_with(definition[1], 'VIEW ') AND definition[1] = ANY (changed) THEN
            EXECUTE definition[2];
        END IF;
    END LOOP;
    -- One statement drops all obsolete functions, which may depend on each other. A table is never dropped, since it
    -- may hold data.
    FOR obsolete IN SELECT kind || ' ' || string_agg(substr(o, length(kind) + 2), ', ')
                  FROM unnest(old_objects) AS o, split_part(o, ' ', 1) AS kind
                 WHERE o <> ALL (objects) AND kind <> 'TABLE'
                 GROUP BY kind, CASE kind WHEN 'TRIGGER' THEN o END ORDER BY kind = 'TYPE', kind = 'FUNCTION' LOOP
        EXECUTE 'DROP ' || obsolete;
    END LOOP;
END;
