-- Checks of the settings that are passed to the functions in contract_changes.sql. They are not part of the table's
-- constraint, which must accept every contract in an older dump.

-- configure_operation() takes its settings as a JSON object, and calls this function to check their names and types.
-- It returns the message and hint for the first problem, or NULLs if there is none. For each setting, in order of name:
-- 1. The name must be a column of operation_contract. The message shows only 64 characters of an unknown name, which is
--    more than any column has.
-- 2. An interval must be given as a string, null or 0, because any other number needs a unit.
-- 3. The value must convert to the column's type, which jsonb_populate_record() tries.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_settings_problem(
    contract @extschema@.operation_contract,
    settings jsonb,
    OUT problem text,
    OUT advice text
)
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
AS $function$
DECLARE
    setting record;
BEGIN
    IF jsonb_typeof(settings) IS DISTINCT FROM 'object' THEN
        problem := 'settings must be a JSON object';
        advice := 'Pass the settings by name, as in {"retention": "30 days"}.';
        RETURN;
    END IF;
    FOR setting IN
        SELECT s.key, s.value, a.atttypid::regtype AS type
          FROM jsonb_each(settings) AS s
          JOIN pg_type AS t ON t.oid = pg_typeof(contract)
          LEFT JOIN pg_attribute AS a
            ON a.attrelid = t.typrelid AND a.attname::text = s.key AND a.attnum > 1 AND NOT a.attisdropped
         ORDER BY s.key COLLATE "C"
    LOOP
        IF setting.type IS NULL THEN
            problem := format('unrecognized setting "%s"', left(setting.key, 64));
            advice := 'The settings are the columns of operation_contract, except operation.';
            RETURN;
        END IF;
        -- An interval reads a bare number as seconds, whereas idempotency.wait_timeout reads it as milliseconds.
        IF setting.type = 'interval'::regtype AND jsonb_typeof(setting.value) NOT IN ('string', 'null')
          AND setting.value <> '0' THEN
            problem := format('invalid value for setting "%s"', setting.key);
            advice := 'Pass an interval as a string with a unit, as in "2 seconds".';
            RETURN;
        END IF;
        BEGIN
            PERFORM jsonb_populate_record(contract, jsonb_build_object(setting.key, setting.value));
        EXCEPTION WHEN data_exception THEN
            problem := format('invalid value for setting "%s"', setting.key);
            advice := format('Pass a value of type %s, or null for the default.', setting.type);
            RETURN;
        END;
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_settings_problem(@extschema@.operation_contract, jsonb) IS
    'Internal: message and hint for the first setting with an unknown name or a value of the wrong type, or NULL';

-- Checks the setting default_values before anything converts it to text, which could exhaust memory for a large value.
-- The CASE names the first problem, and the final SELECT raises the error of that name. The order matters, because each
-- check bounds the time and memory that the next one needs:
-- 1. size: the binary form is so large that the text must exceed the limit.
-- 2. levels: there is an array or object below the last level allowed. $.**{n} selects the values at depth n.
-- 3. size: the text of the numbers alone exceeds the limit. A running sum lets EXISTS stop as soon as it does.
-- 4. number: a number is NaN or infinite. Only for those is x - x not zero.
--
-- The table's constraint later checks the exact size of the text.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_check_default_values(default_values jsonb) RETURNS void
LANGUAGE sql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH most (bytes, levels) AS (
        SELECT @extschema@.idempotency_limit('max_default_values_bytes'::text),
               @extschema@.idempotency_limit('max_default_values_levels'::text)
    ), problem (name) AS MATERIALIZED (
        SELECT CASE
            -- jsonb takes less than eight bytes per byte of text. The operator decompresses the value.
            WHEN pg_column_size(default_values #> '{}') > 8 * m.bytes THEN 'size'
            WHEN default_values @? format('strict $.**{%s} ? (@.type() == "array" || @.type() == "object")',
                                          m.levels)::jsonpath THEN 'levels'
            -- The text of a number can be thousands of times longer than its binary form.
            WHEN EXISTS (SELECT FROM (SELECT sum(length(n::text)) OVER (ROWS UNBOUNDED PRECEDING)
                                        FROM jsonb_path_query(default_values,
                                                              'strict $.** ? (@.type() == "number")') AS n) AS s (bytes)
                          WHERE s.bytes > m.bytes) THEN 'size'
            WHEN default_values @? 'strict $.** ? (@.type() == "number" && @ - @ != 0)' THEN 'number'
            END
          FROM most AS m
    )
    SELECT @extschema@.idempotency_raise('22023'::text, v.problem, v.advice, 'idempotency_invalid_argument'::text)
      FROM most AS m, problem AS p, LATERAL (VALUES
        ('size', format('default_values must be at most %s MiB of text', m.bytes >> 20),
         'Use fewer or smaller defaults, because each record stores a copy.'),
        ('levels', format('default_values is nested too deeply: at most %s levels are allowed', m.levels),
         'Reduce the nesting of arrays and objects.'),
        ('number', 'default_values contains NaN or an infinite number',
         'JSON has no such numbers, so a dump of the value could not be restored. Pass them as strings.')
           ) AS v (name, problem, advice)
     WHERE v.name = p.name;
END;
COMMENT ON FUNCTION @extschema@.idempotency_check_default_values(jsonb) IS
    'Internal: rejects default values that are too large, too deeply nested or not JSON';

-- Checks the intervals among the settings that a caller has just written to a contract. It rejects those that fail
-- idempotency_are_positive(). It also warns about a string such as "30", which PostgreSQL reads as seconds although the
-- caller may have meant days. The pattern allows the spaces, @ or + that an interval may start with.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_check_intervals(settings jsonb) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('22023'::text,
               'retention, tombstone_retention, retry_window and lease must be greater than zero'::text,
               'Intervals are converted to seconds, with 365.25 days per year. '
               'Specify them in days or shorter units.'::text, 'idempotency_invalid_argument'::text)
      -- A function in FROM would be stored with a list of columns, which an update that adds one would outdate.
      FROM (SELECT jsonb_populate_record(NULL::@extschema@.operation_contract, settings) OFFSET 0) AS s (c)
     WHERE NOT @extschema@.idempotency_are_positive((s.c).retention, (s.c).tombstone_retention, (s.c).retry_window,
                                                    (s.c).lease);
    SELECT @extschema@.idempotency_raise('01000'::text,
               format('setting "%s" has no unit and was read as %s seconds', s.key,
                      trim_scale(EXTRACT(epoch FROM s.value::interval))),
               'Pass an interval with a unit, as in "90 days" or "2000 ms".'::text,
               'idempotency_invalid_argument'::text)
      FROM jsonb_each_text(settings) AS s
     WHERE s.key = ANY (ARRAY(SELECT a.attname::text FROM pg_attribute AS a
                               WHERE a.attrelid = '@extschema@.operation_contract'::regclass
                                 AND a.atttypid = 'interval'::regtype))
       -- A number other than zero, without a unit.
       AND s.value ~ '^[[:space:]@+]*[0-9.]+[[:space:]]*$' AND s.value ~ '[1-9]';
END;
COMMENT ON FUNCTION @extschema@.idempotency_check_intervals(jsonb) IS
    'Internal: rejects intervals that are not positive in seconds, and warns about those without a unit';

-- With "reconcile": false, an unfinished attempt is purged after the retention instead of waiting for a verdict.
-- configure_operation() passes the stored contract and the new settings. If reconcile is false once they are merged,
-- this function:
-- 1. rejects a built-in operation, which has no attempts;
-- 2. rejects the change if an attempt needs a verdict, or was released partly done, with a checkpoint;
-- 3. warns if there is no retention, because then nothing is purged.
--
-- Call it before the contract is changed. Afterward, idempotency_unfinished_attempt omits those attempts, which also
-- lets a migration run again.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_check_reconcile(contract @extschema@.operation_contract, settings jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
AS $function$
DECLARE
    schema CONSTANT text := (
        SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    is_built_in bool;
    unresolved int8;
BEGIN
    contract := jsonb_populate_record(contract, settings);
    IF contract.reconcile IS NOT FALSE THEN
        RETURN;
    END IF;
    EXECUTE format('SELECT $1 IN (SELECT %s.idempotency_built_in_operations())', schema)
       INTO is_built_in USING contract.operation;
    IF is_built_in THEN
        EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
          USING '22023', 'setting is not supported for a built-in operation',
                'Built-in operations have no attempts. Remove the setting reconcile.', 'idempotency_invalid_argument';
    END IF;
    EXECUTE format('SELECT count(*) FROM %s.idempotency_unfinished_attempt WHERE operation = %L '
                   'AND (kind IN (''unknown'', ''stale'') OR released AND recovery_point IS NOT NULL)',
                   schema, contract.operation)
       INTO unresolved;
    IF unresolved > 0 THEN
        EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
          USING '55000', format('cannot turn off reconcile for operation "%s", because %s of its attempts may have '
                                'acted and would be purged', contract.operation, unresolved),
                'If the operation has payments, leave reconcile on. Otherwise, first call reconcile_attempt() for its '
                'attempts in idempotency_attention, and for its pending ones with a recovery_point in '
                'idempotency_keys.', 'idempotency_wrong_state';
    END IF;
    IF contract.retention IS NULL THEN
        RAISE WARNING 'operation "%" has no retention, so its keys are never purged', contract.operation USING
            HINT = 'Set a retention too, as in {"reconcile": false, "retention": "7 days"}.';
    END IF;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_check_reconcile(@extschema@.operation_contract, jsonb) IS
    'Internal: checks new settings after which an operation is not reconciled';

-- A setting that applies only to attempts shows that the application is going to use them. The provider secret is then
-- created at once instead of by the first attempt, so that the next backup contains it. A setting that is absent, or is
-- reset with a JSON null, does not count.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_prepare_attempts(settings jsonb) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.create_provider_secret()
     WHERE settings -> 'lease' <> 'null' OR settings -> 'repeatable' <> 'null'
        OR settings -> 'repeatable_for' <> 'null' OR settings -> 'reconcile' <> 'null';
END;
COMMENT ON FUNCTION @extschema@.idempotency_prepare_attempts(jsonb) IS
    'Internal: creates the provider secret if the settings include one that applies to attempts';
