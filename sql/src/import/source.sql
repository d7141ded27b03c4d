-- Converts the columns of an import's query, for the import of requests and of messages.
--
-- The user supplies the rows as the text of a query, and query_path is the search_path with which it runs. A conflict
-- is a reason why a row cannot be imported. An import reports the conflicts of all rows, so a conversion must not raise
-- an error at the first invalid value.

-- This function and the next two return NULL for an invalid value. There is one per type, because another role's
-- overload could capture the calls of a polymorphic function.
CREATE FUNCTION @extschema@.idempotency_import_jsonb(value text) RETURNS jsonb
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    RETURN value::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_jsonb(text) IS
    'Internal: converts text to jsonb, or returns NULL if it is not valid';

CREATE FUNCTION @extschema@.idempotency_import_int4(value text) RETURNS int4
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    RETURN value::int4;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_int4(text) IS
    'Internal: converts text to int4, or returns NULL if it is not valid';

-- Converts a time that an import's query returns in another type, usually as text.
--
-- A record with a misread time can be purged early. So the function fails if the value has no zone and the session's is
-- not UTC, or if another order of day, month and year gives another valid time, as for 03/04/2027. Checking here spares
-- the import a second run of its query.
CREATE FUNCTION @extschema@.idempotency_import_timestamptz(value text) RETURNS timestamptz
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    style CONSTANT text := current_setting('DateStyle');
    zone CONSTANT text := current_setting('TimeZone');
    result timestamptz;
    field_order text;
    is_ambiguous bool;
BEGIN
    BEGIN
        result := value::timestamptz;
    EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
        RETURN NULL;
    END;
    -- A date that starts with a four-digit year is the same in every style. A quote precedes it in a JSON string.
    IF value COLLATE "C" !~ '^"?[0-9]{4}' THEN
        FOREACH field_order IN ARRAY ARRAY['DMY', 'MDY', 'YMD'] LOOP
            BEGIN
                PERFORM set_config('DateStyle', field_order, true);
                is_ambiguous := value::timestamptz <> result;
                PERFORM set_config('DateStyle', style, true);
            EXCEPTION WHEN data_exception THEN
                is_ambiguous := false;
            END;
            IF is_ambiguous THEN
                -- The hint uses YY, which reads both 27 and 2027 as 2027. YYYY would read the first as the year 27.
                RAISE invalid_parameter_value USING CONSTRAINT = 'idempotency_invalid_argument',
                    MESSAGE = 'the dates of this import depend on DateStyle',
                    DETAIL = format('%s would be read as %s.', to_json(value), to_char(result, 'FMMonth FMDD, YYYY')),
                    HINT = 'Name the format in this query, as in to_timestamp(created_at, ''DD.MM.YY HH24:MI:SS'').';
            END IF;
        END LOOP;
    END IF;
    IF date_part('timezone', result) <> 0 THEN
        BEGIN
            PERFORM set_config('TimeZone', 'UTC', true);
            is_ambiguous := value::timestamptz <> result;
            PERFORM set_config('TimeZone', zone, true);
        EXCEPTION WHEN data_exception THEN
            -- The value has an abbreviation that only the session's zone defines.
            is_ambiguous := false;
        END;
        IF is_ambiguous THEN
            RAISE invalid_parameter_value USING CONSTRAINT = 'idempotency_invalid_argument',
                MESSAGE = 'the times of this import have no time zone',
                DETAIL = format('%s would be read as a time in the session''s zone, %s.', to_json(value), zone),
                HINT = 'Name the zone in this query, as in created_at::timestamp AT TIME ZONE ''UTC''.';
        END IF;
    END IF;
    RETURN result;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_timestamptz(text) IS
    'Internal: converts text to timestamptz, or returns NULL if it is not valid. Rejects an ambiguous date or time';

-- An import reads a query that the user has written, whose columns can have any names and types. This function returns
-- the text of a query that wraps it, and converts its columns, by position, to the given names and types:
--     SELECT q.id::text COLLATE "C" AS id, ..., CASE ... END AS invalid FROM (query) AS q (id, ...)
-- The column invalid is NULL, or says which of the row's values cannot be converted.
-- 1. Find the type and collation of each column, without reading any row.
-- 2. Choose each column's conversion: a plain cast, or idempotency_import_TYPE() if a value could be invalid.
-- 3. Reject a column whose meaning the conversion may change: an identifier that did not compare like text, or a
--    time without a zone.
--
-- A value could be invalid if its type has no cast to the target, or is one of those listed, whose cast can fail or
-- round.
CREATE FUNCTION @extschema@.idempotency_import_source(
    query text,
    query_path text,
    names text[],
    types text[]
) RETURNS text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text :=
        (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- The line break ends any comment on the query's last line.
    source CONSTANT text := format(E'(%s\n) AS q (%s)', query, array_to_string(names, ', '));
    type_of_each text;
    collation_of_each text;
    probe text;
    source_types regtype[];
    collations oid[];
    given text;
    expression text;
    problem text;
    columns text[];
    -- The branches of the CASE for the column invalid. A CASE needs at least one.
    checks text := 'WHEN false THEN NULL';
BEGIN
    -- COALESCE reduces a domain to its base type. The outer join yields a row without running the query.
    SELECT string_agg(format('pg_catalog.pg_typeof(COALESCE(q.%s, NULL))', n), ', '),
           string_agg(format('pg_catalog.to_regcollation(pg_catalog.pg_collation_for(q.%s::pg_catalog.text))', n), ', ')
      INTO type_of_each, collation_of_each FROM unnest(names) AS n;
    probe := format(
        'SELECT ARRAY[%s], ARRAY[%s] FROM (SELECT) AS one LEFT JOIN (SELECT * FROM %s LIMIT 0) AS q ON true',
        type_of_each, collation_of_each, source);
    PERFORM set_config('search_path', query_path, true);
    EXECUTE probe INTO source_types, collations;
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);

    FOR i IN 1 .. cardinality(names) LOOP
        expression := format('q.%s::pg_catalog.%s', names[i], types[i]);
        -- The text columns are those that identify a record.
        IF types[i] = 'text' THEN
            expression := expression || ' COLLATE pg_catalog."C"';
            IF source_types[i] <> ALL ('{text,varchar,name,int2,int4,int8}'::regtype[])
               AND NOT EXISTS (SELECT FROM pg_enum AS e WHERE e.enumtypid = source_types[i]) THEN
                RAISE invalid_parameter_value USING CONSTRAINT = 'idempotency_invalid_argument',
                    MESSAGE = format('%s is imported from type %s, which does not compare like text', names[i],
                                     source_types[i]),
                    DETAIL = 'A retry that spells the value differently, for example in upper case, would run again.',
                    HINT = 'Convert the value in the same way in this query and in your calls, as in '
                           || CASE WHEN source_types[i]::text ~ 'citext$' THEN 'lower(key::text).'
                                   ELSE format('key::%s::text.', format_type(source_types[i], -1)) END;
            ELSIF EXISTS (SELECT FROM pg_collation AS c WHERE c.oid = collations[i] AND NOT c.collisdeterministic) THEN
                RAISE invalid_parameter_value USING CONSTRAINT = 'idempotency_invalid_argument',
                    MESSAGE = format('%s is imported from a column with a nondeterministic collation', names[i]),
                    DETAIL = 'A retry that spells the value differently, for example in upper case, would run again.',
                    HINT = 'Convert the value in the same way in this query and in your calls, as in '
                           'lower(key) COLLATE "C".';
            END IF;
        -- A conversion that can fail goes through text, so that an invalid value is reported instead of raising an
        -- error. Other casts, such as from hstore to jsonb, are applied directly.
        ELSIF source_types[i] <> types[i]::regtype
              AND (source_types[i] = ANY ('{json,int8,numeric,float4,float8}'::regtype[])
                   OR source_types[i] = 'jsonb'::regtype AND types[i] = 'int4'
                   OR NOT EXISTS (SELECT FROM pg_cast AS c
                                   WHERE c.castsource = source_types[i] AND c.casttarget = types[i]::regtype)) THEN
            given := 'q.' || names[i];
            -- As a status, 201.0 is valid, but 201.5 must not be rounded.
            IF types[i] = 'int4' AND source_types[i] = ANY ('{numeric,float4,float8,jsonb}'::regtype[]) THEN
                given := format('pg_catalog.trim_scale(%s::pg_catalog.numeric)', given);
            END IF;
            expression := format('%s.idempotency_import_%s(%s::pg_catalog.text)', schema, types[i], given);
            problem := format('%s cannot be converted to %s', names[i], types[i]::regtype);
            checks := checks || format(' WHEN %s IS NOT NULL AND %s IS NULL THEN %L', given, expression, problem);
        END IF;
        IF types[i] = 'timestamptz' AND source_types[i] IN ('timestamp'::regtype, 'date'::regtype)
           -- Test each month, because a time zone may differ from UTC only in summer.
           AND EXISTS (SELECT FROM generate_series(now() - interval '1 year', now(), '1 month') AS t
                        WHERE date_part('timezone', t) <> 0) THEN
            RAISE invalid_parameter_value USING CONSTRAINT = 'idempotency_invalid_argument',
                MESSAGE = format('%s is imported from type %s, so its zone is unknown', names[i], source_types[i]),
                DETAIL = format('The values would be read as times in the session''s zone, %s.',
                                current_setting('TimeZone')),
                HINT = 'Name the zone in this query, as in created_at::timestamp AT TIME ZONE ''UTC''.';
        END IF;
        columns := columns || format('%s AS %s', expression, names[i]);
    END LOOP;
    RETURN format('SELECT %s, CASE %s END AS invalid FROM %s', array_to_string(columns, ', '), checks, source);
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_import_source(text, text, text[], text[]) IS
    'Internal: wraps the query of an import so that it returns the given columns, plus a column that names any value '
    'that could not be converted. Rejects identity columns that do not compare like text, and times without a zone';
