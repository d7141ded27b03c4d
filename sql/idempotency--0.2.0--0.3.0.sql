-- Updates a database from 0.2.0 to 0.3.0. The result equals a fresh installation, including comments and privileges.
--
-- Rules for update scripts, checked by `make test TIER=upgrade`:
-- - Grant privileges only to the table owner, at the end. pg_dump omits grants that an extension script makes, so the
--   owner runs idempotency_sync_grants() after the update. Do not call idempotency_sync_owner().
-- - Do not use the server's owner placeholder, even in a comment. It names the role that runs the update, which need
--   not be the owner, and it rejects role names that contain a quote or a dollar sign.
-- - A released function keeps its arguments, defaults, result and C symbol, because existing sessions still run the old
--   library. Composite types do not change. Tables and views gain columns only at the end.
-- - Released functions and views must work before idempotency_sync_grants() has granted the new functions.
-- - Never tighten a CHECK constraint: restoring an old dump would lose the whole table. Check in a function instead.
-- - Use CREATE OR REPLACE only for released objects. For a new object it could adopt one that another role created.
\echo Use "ALTER EXTENSION idempotency UPDATE TO '0.3.0'" to load this file. \quit

-- As in the install script, unqualified names are those of the system.
SET LOCAL search_path = pg_catalog, pg_temp;

-- The schema's owner could rename it while this script waits for a lock, and create other functions under its name.
-- The row lock prevents that until the transaction ends.
DO $do$
BEGIN
    PERFORM FROM pg_extension AS e JOIN pg_namespace AS n ON n.oid = e.extnamespace
      WHERE e.extname = 'idempotency' AND n.oid = '@extschema@'::regnamespace
        AND n.nspname = (parse_ident('@extschema@'))[1]
        FOR KEY SHARE OF n;
    IF NOT FOUND THEN
        RAISE object_in_use USING MESSAGE = 'schema @extschema@ was changed concurrently',
            HINT = 'Run the command again in a new transaction.';
    END IF;
END
$do$;

-- Citus runs this script on every node, so the individual statements must not be propagated.
SELECT set_config('idempotency_update.ddl_propagation', current_setting('citus.enable_ddl_propagation'), true),
       set_config('citus.enable_ddl_propagation', 'off', true)
  FROM pg_extension WHERE extname = 'citus';

DO $do$
BEGIN
    CREATE FUNCTION @extschema@.idempotency_is_loaded() RETURNS void
    LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_reset_purge_summaries_0_3';
    DROP FUNCTION @extschema@.idempotency_is_loaded();
EXCEPTION WHEN undefined_function THEN
    RAISE EXCEPTION USING ERRCODE = 'object_not_in_prerequisite_state',
        MESSAGE = 'this session has the library of an earlier version of "idempotency"',
        HINT = 'Update from a new session. If idempotency is in shared_preload_libraries, restart the server first.';
END
$do$;

-- Application transactions lock these relations in any order, and one of them could be the victim of a deadlock. So
-- only the first lock is awaited in full; if another is busy, all are released and that one is taken first.
-- ALTER VIEW locks a view without locking the tables beneath it.
DO $do$
DECLARE
    caller_timeout CONSTANT text := current_setting('lock_timeout');
    command text;
    commands text[] := ARRAY[
        'ALTER VIEW @extschema@.idempotency_metrics SET (security_barrier)',
        'ALTER VIEW @extschema@.idempotency_attention SET (security_barrier)',
        'ALTER VIEW @extschema@.idempotency_estimate SET (security_barrier)',
        'ALTER VIEW @extschema@.idempotency_operations SET (security_barrier)',
        'ALTER VIEW @extschema@.idempotency_purge_progress SET (security_barrier)',
        'LOCK TABLE @extschema@.idempotency_purge_state',
        'LOCK TABLE @extschema@.operation_contract',
        'LOCK TABLE @extschema@.idempotency_record',
        'LOCK TABLE @extschema@.accepted_message',
        'LOCK TABLE @extschema@.processed_message'
    ];
BEGIN
    FOR try IN 1..100 LOOP
        BEGIN
            FOREACH command IN ARRAY commands LOOP
                EXECUTE command;
                PERFORM set_config('lock_timeout', '100ms', true);
            END LOOP;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF command = commands[1] OR try = 100 THEN
                RAISE;
            END IF;
            commands := command || array_remove(commands, command);
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', caller_timeout, true);
END
$do$;

-- The statements below run as superuser, and must not meet another role's code. Such code could be in a function that
-- the role owns, in the casts, constraints and overloads for a column's changed type, or in a partition key. The locks
-- keep the tables as they were checked. Catalog functions see that state even if the transaction's snapshot is older.
DO $do$
DECLARE
    relation text;
    is_altered bool;
    columns text[];
    name text;
    released_type regtype;
    type regtype;
    problem text;
BEGIN
    FOR relation, is_altered, columns IN VALUES
        ('@extschema@.idempotency_record', false, '{{scope,text}, {operation,text}, {request_key,text}, {state,text},
            {request,jsonb}, {response,jsonb}, {http_status,int4}, {sqlstate,text}, {message,text}, {detail,text},
            {hint,text}, {comparison,jsonb}, {created_at,timestamptz}, {completed_at,timestamptz}, {attempt,int4},
            {token,uuid}, {lease_until,timestamptz}, {recovery_point,text}, {recovery_data,jsonb},
            {provider_key,text}}'),
        ('@extschema@.operation_contract', true, '{{operation,text}, {retention,interval},
            {tombstone_retention,interval}, {retry_window,interval}, {save_refusals,bool}, {refusal_sqlstates,text[]},
            {transient_statuses,int4[]}, {key_required,bool}, {max_key_bytes,int4}, {max_request_bytes,int4},
            {max_response_bytes,int4}, {lease,interval}, {repeatable,bool}, {ignored_paths,text[]},
            {default_values,jsonb}, {keep_request,text}, {redacted_request_paths,text[]}, {keep_response,text},
            {redacted_response_paths,text[]}}'),
        ('@extschema@.request_result', false, '{{account_id,int8}, {operation,text}, {request_key,text},
            {request,jsonb}, {response,jsonb}, {created_at,timestamptz}}'),
        ('@extschema@.processed_message', false, '{{subscriber,text}, {message_id,uuid}, {account_id,int8},
            {amount,int8}, {message,jsonb}, {processed_at,timestamptz}}'),
        ('@extschema@.accepted_message', false, '{{subscriber,text}, {message_id,text}, {message,jsonb},
            {comparison,jsonb}, {accepted_at,timestamptz}}'),
        ('@extschema@.idempotency_attempt_history', false, '{{scope,text}, {operation,text}, {request_key,text},
            {entry_id,uuid}, {happened_at,timestamptz}, {event,text}, {attempt,int4}, {token,uuid}, {note,text},
            {role,text}, {login_role,text}, {application_name,text}}'),
        ('@extschema@.idempotency_late_transaction', false, '{{transaction_id,xid}, {seen_at,timestamptz},
            {last_transaction_id,xid}}'),
        ('@extschema@.idempotency_purge_state', true, '{{relation,regclass}, {round,int8}, {next_block,int8},
            {next_item,int4}, {blocks_total,int8}, {blocks_read,int8}, {records_purged,int8}, {started_at,timestamptz},
            {finished_at,timestamptz}}'),
        ('@extschema@.idempotency_grant', false, '{{role,regrole}, {access,text}, {scopes,text[]},
            {scope_setting,text}}')
    LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', relation);
        IF is_altered AND pg_get_partkeydef(relation::regclass) IS NOT NULL THEN
            problem := format('table %s is partitioned', relation);
        END IF;
        FOR name, released_type IN SELECT columns[n][1], columns[n][2] FROM generate_subscripts(columns, 1) AS n LOOP
            BEGIN
                -- Fails if the column is missing. The next statement would then call a function of that name.
                PERFORM has_column_privilege(relation, name, 'SELECT');
                EXECUTE format('SELECT pg_typeof((NULL::%s).%I)', relation, name) INTO type;
                IF type <> released_type THEN
                    problem := format('column "%s" of table %s has type %s instead of %s', name, relation, type,
                                      released_type);
                END IF;
            EXCEPTION WHEN undefined_column THEN
                problem := format('column "%s" of table %s is missing', name, relation);
            END;
        END LOOP;
    END LOOP;
    -- One function stands for all, since REASSIGN OWNED moves them together. It also ties the table to its row type.
    IF NOT EXISTS (
        SELECT FROM pg_proc AS p JOIN pg_roles AS r ON r.oid = p.proowner AND r.rolsuper
         WHERE p.oid = to_regprocedure('@extschema@.idempotency_check_contract(@extschema@.operation_contract)')
    ) THEN
        problem := 'its functions do not belong to a superuser, or table operation_contract was replaced';
    END IF;
    IF problem IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot update extension "idempotency": ' || problem,
            HINT = 'Undo that change and repeat the update, or restore a dump into a new database.';
    END IF;
END
$do$;

-- Tables

-- The new constraint lists every column. It is validated as a superuser, so no cast of a user-defined type may run.
SELECT @extschema@.idempotency_raise('55000'::text, 'cannot update extension "idempotency": the columns of table "operation_contract" were changed'::text,
           'Move added columns to a separate table, restore the original column types, and repeat the update.'::text, NULL::text)
  FROM pg_attribute AS a
  JOIN pg_type AS t ON t.oid = a.atttypid
 WHERE a.attrelid = '@extschema@.operation_contract'::regclass AND a.attnum > 0
HAVING count(*) <> 19 OR bool_or(t.typnamespace <> 'pg_catalog'::regnamespace);

ALTER TABLE @extschema@.operation_contract
    DROP CONSTRAINT operation_contract_check,
    ADD COLUMN repeatable_for interval,
    ADD COLUMN wait_timeout interval;
ALTER TABLE @extschema@.idempotency_purge_state ADD COLUMN blocks_skipped int8 NOT NULL DEFAULT 0;

CREATE TABLE @extschema@.idempotency_purge_summary (
    relation regclass NOT NULL,
    first_block int8,
    valid_during tstzrange,
    fingerprint int8,
    CONSTRAINT idempotency_purge_summary_key UNIQUE (relation, first_block)
);
CREATE TABLE @extschema@.idempotency_grant_change (
    role text COLLATE "C" NOT NULL,
    access text COLLATE "C",
    scopes text[] COLLATE "C",
    scope_setting text COLLATE "C",
    CONSTRAINT idempotency_grant_change_pkey PRIMARY KEY (role)
);

DO $compression$
BEGIN
    ALTER TABLE @extschema@.idempotency_record
        ALTER COLUMN request SET COMPRESSION lz4,
        ALTER COLUMN response SET COMPRESSION lz4,
        ALTER COLUMN recovery_data SET COMPRESSION lz4;
    ALTER TABLE @extschema@.accepted_message ALTER COLUMN message SET COMPRESSION lz4;
    ALTER TABLE @extschema@.processed_message ALTER COLUMN message SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
    -- The columns keep default_toast_compression.
    NULL;
END
$compression$;

-- Functions and views. Their definitions are explained in the other files of this directory.

CREATE OR REPLACE FUNCTION @extschema@.idempotency_require_owner() RETURNS void
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Not a member of that role or a superuser: triggers of the owner would run with their privileges.
    SELECT @extschema@.idempotency_raise(
               '42501'::text, 'must be owner of the tables of extension "idempotency"'::text,
               format('Run SET ROLE %I first, even as a superuser.', pg_get_userbyid(c.relowner)),
               NULL::text)
      FROM pg_class AS c
     WHERE c.oid = '@extschema@.operation_contract'::regclass
       AND pg_get_userbyid(c.relowner) <> CURRENT_USER;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_contract(contract @extschema@.operation_contract) RETURNS bool
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM (SELECT v.problem, COALESCE(v.advice, 'The valid settings are listed under "Operations" in the reference.') AS advice
              FROM (VALUES
        (1, contract.operation !~ '^[a-z0-9][a-z0-9_.-]*:v[0-9]+$'
            OR octet_length(contract.operation) > 255,
            'operation must be a name and a version, as in place-order:v1',
            'A name has lower-case letters, digits, dots, dashes and underscores, and begins with a letter or digit.'),
        (2, contract.operation = ANY (SELECT @extschema@.idempotency_built_in_operations())
            AND EXISTS (SELECT FROM jsonb_each(to_jsonb(contract)) AS s
                         WHERE s.key <> ALL (ARRAY['operation', 'retention', 'tombstone_retention', 'retry_window', 'wait_timeout'])
                           AND NOT (contract.operation = 'accept:v1'
                                    AND s.key = ANY (ARRAY['max_request_bytes', 'ignored_paths',
                                        'default_values', 'keep_request', 'redacted_request_paths']))
                           AND s.value <> 'null'),
            'setting is not supported for a built-in operation',
            'Built-in operations support retention, tombstone_retention, retry_window and wait_timeout. accept:v1 also supports max_request_bytes, ignored_paths, default_values, keep_request and redacted_request_paths.'),
        (3, contract.retention <= '0'::interval
            OR contract.tombstone_retention <= '0'::interval
            OR contract.retry_window <= '0'::interval
            OR contract.lease <= '0'::interval,
            'retention, tombstone_retention, retry_window and lease must be greater than zero', NULL),
        (3, contract.lease > '30 days'::interval,
            'lease must be at most 30 days', 'Use renew_attempt() to extend a lease.'),
        -- Compared in seconds, as a purge does: a comparison of intervals takes a year for 360 days.
        (3, EXTRACT(epoch FROM contract.retention) < EXTRACT(epoch FROM contract.retry_window),
            'retention must not be shorter than retry_window',
            'A retry after its record was purged would be performed again.'),
        (3, EXTRACT(epoch FROM contract.repeatable_for) <= 0,
            'repeatable_for must be greater than zero', 'Use an interval shorter than the time for which the provider retains idempotency keys.'),
        (3, EXTRACT(epoch FROM contract.wait_timeout) < 0,
            'wait_timeout must not be negative', 'Use 0 for no wait, or null for idempotency.wait_timeout.'),
        (4, contract.max_key_bytes < 1 OR contract.max_key_bytes > 1024,
            'max_key_bytes must be between 1 and 1024', NULL),
        (5, NOT (contract.max_request_bytes >= 1 AND contract.max_request_bytes <= 209715200)
            OR NOT (contract.max_response_bytes >= 1 AND contract.max_response_bytes <= 209715200),
            'max_request_bytes and max_response_bytes must be between 1 and 209715200', 'A row with two larger bodies could not be dumped.'),
        (6, (SELECT bool_or(s IS NULL OR s !~ '^[0-9A-Z]{5}$'
                    OR s ~ '^(00|01|02|08|25|40|53|54|57|58|XX)' OR s = '55P03')
               FROM unnest(contract.refusal_sqlstates) AS s),
            'refusal_sqlstates must be SQLSTATEs of business refusals',
            'Server failures are never stored. Remove 55P03 and the classes 00, 01, 02, 08, 25, 40, 53, 54, 57, 58, 72, F0 and XX.'),
        (6, (SELECT bool_or(s IS NULL OR s < 400 OR s > 599)
               FROM unnest(contract.transient_statuses) AS s),
            'transient_statuses must be between 400 and 599', 'List the statuses after which a client should retry, such as 429 and 503.'),
        (7, (SELECT bool_or(p IS NULL OR p !~ '^(/([^/~]|~[01])*)+$')
               FROM unnest(array_cat(array_cat(contract.ignored_paths,
                    contract.redacted_request_paths), contract.redacted_response_paths)) AS p),
            'paths must be JSON pointers', 'A JSON pointer begins with a slash, as in /card/number, or /items/*/price for every element of an array.'),
        (8, jsonb_typeof(contract.default_values) <> 'object',
            'default_values must be a JSON object', NULL),
        (8, octet_length(contract.default_values::text) > 1048576,
            'default_values must be at most 1 MiB of text',
            'Use fewer or smaller defaults, because each record stores a copy.'),
        (9, jsonb_path_exists(contract.default_values, 'strict $.** ? (exists (@."*" ? (@.type() != "object")))'),
            'a member * of default_values must be a JSON object',
            'List the default members of each array element, as in {"items": {"*": {"quantity": 1}}}.'),
        (10, contract.keep_request <> ALL (ARRAY['whole', 'redacted', 'digest', 'nothing'])
            OR contract.keep_response <> ALL (ARRAY['whole', 'redacted', 'digest', 'nothing']),
            'keep_request and keep_response must be whole, redacted, digest or nothing', NULL),
        (11, (contract.redacted_request_paths IS NOT NULL) <> COALESCE(contract.keep_request = 'redacted', false),
            'redacted_request_paths and keep_request "redacted" must be set together', NULL),
        (12, (contract.redacted_response_paths IS NOT NULL) <> COALESCE(contract.keep_response = 'redacted', false),
            'redacted_response_paths and keep_response "redacted" must be set together', NULL)
                   ) AS v (n, is_so, problem, advice)
             WHERE v.is_so
             ORDER BY v.n
             LIMIT 1) AS p;
    SELECT @extschema@.idempotency_raise('01000'::text, 'retention is shorter than a day'::text,
               'Retain records for longer than a client or queue may still retry.'::text, 'idempotency_invalid_argument'::text)
     WHERE contract.retention < '1 day'::interval;
    -- Only a warning, because dumps of earlier versions may list these classes.
    SELECT @extschema@.idempotency_raise('01000'::text, 'refusal_sqlstates of classes 72 and F0 are ignored'::text,
               'These classes are server failures, which are never stored. Remove them from the contract.'::text, 'idempotency_invalid_argument'::text)
     WHERE EXISTS (SELECT FROM unnest(contract.refusal_sqlstates) AS s WHERE s ~ '^(72|F0)');
    SELECT true;
END;

CREATE FUNCTION @extschema@.idempotency_insert_contract(contract @extschema@.operation_contract)
RETURNS @extschema@.operation_contract
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
AS $function$
DECLARE
    stored record;
BEGIN
    FOR round IN 1..3 LOOP
        FOR stored IN EXECUTE format('SELECT * FROM %s WHERE operation = $1', pg_typeof(contract)) USING contract.operation LOOP
            RETURN stored;
        END LOOP;
        EXECUTE format('INSERT INTO %s VALUES (($1).*) ON CONFLICT DO NOTHING', pg_typeof(contract)) USING contract;
    END LOOP;
    RAISE serialization_failure USING MESSAGE = 'operation was dropped concurrently', HINT = 'Retry the transaction.';
END
$function$;

CREATE FUNCTION @extschema@.idempotency_update_contract(contract @extschema@.operation_contract, operation text, changes jsonb)
RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
AS $function$
BEGIN
    EXECUTE format('SELECT * FROM %s WHERE operation = $1 FOR UPDATE', pg_typeof(contract)) INTO contract USING operation;
    IF contract.operation IS NULL THEN
        RETURN false;
    END IF;
    EXECUTE format('UPDATE %s SET %s WHERE operation = $1', pg_typeof(contract),
                   (SELECT string_agg(format('%1$I = ($2).%1$I', s), ', ') FROM jsonb_object_keys(to_jsonb(contract) - 'operation') AS s))
      USING operation, jsonb_populate_record(contract, changes);
    RETURN true;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_delete_contract(contract @extschema@.operation_contract, operation text) RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    EXECUTE format('DELETE FROM %s WHERE operation = $1 RETURNING *', pg_typeof(contract)) INTO contract USING operation;
    RETURN contract.operation IS NOT NULL;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_change_contract(operation text, changes jsonb) RETURNS bool
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
BEGIN ATOMIC
    SELECT @extschema@.idempotency_update_contract(NULL::@extschema@.operation_contract, operation, changes);
END;

CREATE FUNCTION @extschema@.idempotency_argument_settings() RETURNS text[]
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT ARRAY[
        'retention', 'tombstone_retention', 'retry_window', 'save_refusals', 'refusal_sqlstates', 'transient_statuses',
        'key_required', 'max_key_bytes', 'max_request_bytes', 'max_response_bytes', 'lease', 'repeatable',
        'ignored_paths', 'default_values', 'keep_request', 'redacted_request_paths', 'keep_response',
        'redacted_response_paths'];
END;

CREATE FUNCTION @extschema@.idempotency_comparable_settings(contract @extschema@.operation_contract) RETURNS jsonb
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
BEGIN ATOMIC
    -- Intervals are applied in seconds. Interval equality would count a year as 360 days instead of 365.25.
    SELECT to_jsonb(e) || jsonb_build_object(
               'retention', EXTRACT(epoch FROM e.retention),
               'tombstone_retention', EXTRACT(epoch FROM e.tombstone_retention),
               'retry_window', EXTRACT(epoch FROM e.retry_window),
               'lease', EXTRACT(epoch FROM e.lease),
               'refusal_sqlstates', ARRAY(SELECT DISTINCT unnest(e.refusal_sqlstates) ORDER BY 1),
               'transient_statuses', ARRAY(SELECT DISTINCT unnest(e.transient_statuses) ORDER BY 1),
               'ignored_paths', ARRAY(SELECT DISTINCT unnest(e.ignored_paths) ORDER BY 1),
               'redacted_request_paths', ARRAY(SELECT DISTINCT unnest(e.redacted_request_paths) ORDER BY 1),
               'redacted_response_paths', ARRAY(SELECT DISTINCT unnest(e.redacted_response_paths) ORDER BY 1))
      FROM jsonb_populate_record(NULL::@extschema@.operation_contract,
               @extschema@.idempotency_contract_defaults() || @extschema@.idempotency_contract_settings(contract)) AS e;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_write_contract(
    given @extschema@.operation_contract,
    reset text[],
    is_new bool
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM (SELECT v.problem, v.advice
              FROM unnest(reset) AS r
             CROSS JOIN LATERAL (VALUES
        (1, r IS NULL OR r <> ALL (@extschema@.idempotency_argument_settings()),
            'reset must name arguments of alter_operation()', 'Use configure_operation() to reset other settings.'),
        (2, (to_jsonb(given) -> r) <> 'null',
            'a setting cannot be both set and reset', 'Pass the setting either as an argument or in reset.')
                   ) AS v (n, is_so, problem, advice)
             WHERE v.is_so
             ORDER BY v.n
             LIMIT 1) AS p;
    SELECT @extschema@.idempotency_raise('22023'::text, 'operation must not be null'::text, 'Pass a name and a version, as in place-order:v1.'::text, 'idempotency_invalid_argument'::text)
     WHERE is_new AND (given).operation IS NULL;
    -- An existing contract is not changed, so that a migration can be repeated.
    SELECT @extschema@.idempotency_raise('42710'::text, format('operation is already defined with other settings: %s', d.names),
               'Change it with alter_operation(), or define a new version.'::text, 'idempotency_invalid_argument'::text)
      FROM (SELECT string_agg(s.key, ', ' ORDER BY s.key COLLATE "C") AS names
              FROM jsonb_each(CASE WHEN is_new THEN
                       @extschema@.idempotency_comparable_settings(@extschema@.idempotency_insert_contract(given)) END) AS s
             WHERE s.key = ANY (@extschema@.idempotency_argument_settings())
               AND s.value <> (SELECT @extschema@.idempotency_comparable_settings(given)) -> s.key) AS d
     WHERE d.names IS NOT NULL;
    SELECT @extschema@.idempotency_raise('42704'::text, format('operation "%s" is not defined', left((given).operation, 255)),
               'Define it with define_operation().'::text, 'idempotency_invalid_argument'::text)
     WHERE CASE WHEN NOT is_new THEN NOT @extschema@.idempotency_change_contract((given).operation,
               COALESCE((SELECT jsonb_object_agg(r, NULL::text) FROM unnest(reset) AS r), '{}')
               || @extschema@.idempotency_contract_settings(given)
               -- JSON null would count as not passed; false is rejected like every value that is not an object.
               || CASE WHEN (given).default_values = 'null'
                       THEN '{"default_values": false}' ELSE '{}' END::jsonb) END;
END;

CREATE OR REPLACE FUNCTION @extschema@.define_operation(
    operation text,
    retention interval DEFAULT NULL,
    tombstone_retention interval DEFAULT NULL,
    retry_window interval DEFAULT NULL,
    save_refusals bool DEFAULT NULL,
    refusal_sqlstates text[] DEFAULT NULL,
    transient_statuses int4[] DEFAULT NULL,
    key_required bool DEFAULT NULL,
    max_key_bytes int4 DEFAULT NULL,
    max_request_bytes int4 DEFAULT NULL,
    max_response_bytes int4 DEFAULT NULL,
    lease interval DEFAULT NULL,
    repeatable bool DEFAULT NULL,
    ignored_paths text[] DEFAULT NULL,
    default_values jsonb DEFAULT NULL,
    keep_request text DEFAULT NULL,
    redacted_request_paths text[] DEFAULT NULL,
    keep_response text DEFAULT NULL,
    redacted_response_paths text[] DEFAULT NULL
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_write_contract(ROW(
        operation, retention, tombstone_retention, retry_window, save_refusals, refusal_sqlstates, transient_statuses,
        key_required, max_key_bytes, max_request_bytes, max_response_bytes, lease, repeatable, ignored_paths,
        default_values, keep_request, redacted_request_paths, keep_response, redacted_response_paths, NULL, NULL
    )::@extschema@.operation_contract, NULL::text[], true);
END;

CREATE OR REPLACE FUNCTION @extschema@.alter_operation(
    operation text,
    retention interval DEFAULT NULL,
    tombstone_retention interval DEFAULT NULL,
    retry_window interval DEFAULT NULL,
    save_refusals bool DEFAULT NULL,
    refusal_sqlstates text[] DEFAULT NULL,
    transient_statuses int4[] DEFAULT NULL,
    key_required bool DEFAULT NULL,
    max_key_bytes int4 DEFAULT NULL,
    max_request_bytes int4 DEFAULT NULL,
    max_response_bytes int4 DEFAULT NULL,
    lease interval DEFAULT NULL,
    repeatable bool DEFAULT NULL,
    ignored_paths text[] DEFAULT NULL,
    default_values jsonb DEFAULT NULL,
    keep_request text DEFAULT NULL,
    redacted_request_paths text[] DEFAULT NULL,
    keep_response text DEFAULT NULL,
    redacted_response_paths text[] DEFAULT NULL,
    reset text[] DEFAULT NULL
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_write_contract(ROW(
        operation, retention, tombstone_retention, retry_window, save_refusals, refusal_sqlstates, transient_statuses,
        key_required, max_key_bytes, max_request_bytes, max_response_bytes, lease, repeatable, ignored_paths,
        default_values, keep_request, redacted_request_paths, keep_response, redacted_response_paths, NULL, NULL
    )::@extschema@.operation_contract, reset, false);
END;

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
        IF setting.type = 'interval'::regtype AND jsonb_typeof(setting.value) NOT IN ('string', 'null') AND setting.value <> '0' THEN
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

CREATE FUNCTION @extschema@.configure_operation(operation text, settings jsonb) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, 'operation must not be null'::text, 'Pass a name and a version, as in place-order:v1.'::text, 'idempotency_invalid_argument'::text)
     WHERE operation IS NULL;
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM @extschema@.idempotency_settings_problem(NULL::@extschema@.operation_contract, settings) AS p
     WHERE p.problem IS NOT NULL;
    SELECT @extschema@.idempotency_insert_contract(
               jsonb_populate_record(NULL::@extschema@.operation_contract, jsonb_build_object('operation', operation)));
    SELECT @extschema@.idempotency_raise('40001'::text, 'operation was dropped concurrently'::text, 'Retry the transaction.'::text, NULL::text)
     WHERE NOT @extschema@.idempotency_change_contract(operation, settings);
END;

CREATE OR REPLACE FUNCTION @extschema@.drop_operation(operation text) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('42704'::text, format('operation "%s" is not defined', left(operation, 255)),
               'The view idempotency_operations lists the defined operations.'::text, 'idempotency_invalid_argument'::text)
     WHERE NOT @extschema@.idempotency_delete_contract(NULL::@extschema@.operation_contract, operation);
END;

CREATE OR REPLACE VIEW @extschema@.idempotency_operations WITH (security_barrier) AS
    SELECT o.operation, o.built_in, o.defined,
           e.retention, e.tombstone_retention, e.retry_window, e.save_refusals, e.refusal_sqlstates,
           e.transient_statuses, e.key_required, e.max_key_bytes, e.max_request_bytes, e.max_response_bytes, e.lease,
           e.repeatable, e.ignored_paths, e.default_values, e.keep_request, e.redacted_request_paths, e.keep_response,
           e.redacted_response_paths, e.repeatable_for, e.wait_timeout
      FROM (SELECT COALESCE(c.operation, b.operation) AS operation,
                   b.operation IS NOT NULL AS built_in,
                   c.operation IS NOT NULL AS defined,
                   @extschema@.idempotency_contract_settings(c) AS given
              FROM (SELECT n COLLATE "C" FROM @extschema@.idempotency_built_in_operations() AS n) AS b (operation)
              FULL JOIN @extschema@.operation_contract AS c ON c.operation = b.operation) AS o
     CROSS JOIN LATERAL jsonb_populate_record(NULL::@extschema@.operation_contract,
               @extschema@.idempotency_contract_defaults() || o.given) AS e;

CREATE FUNCTION @extschema@.idempotency_reset_summaries(table_name text) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Deleting the summaries would wait for a running purge, and miss those that it writes before this transaction commits.
    INSERT INTO @extschema@.idempotency_purge_summary (relation)
    SELECT COALESCE(p.relid, c.oid)
      FROM pg_class AS s
      JOIN pg_class AS c ON c.relnamespace = s.relnamespace AND c.relname = table_name
      LEFT JOIN LATERAL pg_partition_tree(c.oid) AS p ON p.isleaf
     WHERE s.oid = '@extschema@.idempotency_purge_summary'::regclass;
END;

CREATE FUNCTION @extschema@.idempotency_retentions() RETURNS jsonb
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT COALESCE(jsonb_object_agg(c.operation, ARRAY[date_part('epoch', c.retention)::numeric, date_part('epoch', c.tombstone_retention)::numeric]), '{}')
      FROM @extschema@.operation_contract AS c
     WHERE c.retention IS NOT NULL;
END;

CREATE FUNCTION @extschema@.idempotency_summary_fingerprint(records regclass, retentions jsonb) RETURNS int8
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT hashtextextended(retentions::text, pg_relation_filenode(records)::int8);
END;

CREATE FUNCTION @extschema@.idempotency_expire_summaries(records regclass) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    DELETE FROM @extschema@.idempotency_purge_summary AS s
     WHERE s.relation = records
       AND (NOT s.valid_during @> clock_timestamp()
            OR s.fingerprint <> (SELECT @extschema@.idempotency_summary_fingerprint(records, @extschema@.idempotency_retentions()))
            OR EXISTS (SELECT FROM @extschema@.idempotency_purge_summary AS r WHERE r.relation = records AND r.first_block IS NULL));
END;

CREATE FUNCTION @extschema@.idempotency_drop_summaries(records regclass, tombstones tid[]) RETURNS void
LANGUAGE sql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    DELETE FROM @extschema@.idempotency_purge_summary AS s
     WHERE s.relation = records
       AND s.first_block = ANY (ARRAY(SELECT DISTINCT (t::text::point)[0]::int8 / 128 * 128 FROM unnest(tombstones) AS t));
END;

CREATE FUNCTION @extschema@.idempotency_next_blocks(
    records regclass,
    INOUT start_block int8,
    INOUT end_block int8
) RETURNS record
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
-- The statistics may date from when there were no summaries.
SET enable_seqscan = off
BEGIN ATOMIC
    SELECT f.block,
           LEAST(end_block, (SELECT s.first_block FROM @extschema@.idempotency_purge_summary AS s
                              WHERE s.relation = records AND s.first_block > f.block ORDER BY s.first_block LIMIT 1))
      FROM COALESCE((SELECT GREATEST(r.block, start_block)
                       FROM (SELECT generate_series(start_block / 128 * 128, end_block - 1, 128)) AS r (block)
                      WHERE (SELECT true FROM @extschema@.idempotency_purge_summary AS s
                              WHERE s.relation = records AND s.first_block = r.block) IS NULL
                      LIMIT 1), end_block) AS f (block);
END;

CREATE FUNCTION @extschema@.idempotency_import_cast(value anycompatible, INOUT result anyelement)
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    result := value;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    result := NULL;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_import_source(query text, query_path text, names text[], types text[]) RETURNS text
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    source CONSTANT text := format(E'(%s\n) AS q (%s)', query, array_to_string(names, ', '));
    statement text;
    source_types regtype[];
    collations oid[];
    expression text;
    columns text[];
    checks text := 'WHEN false THEN NULL';
BEGIN
    -- The outer join yields a row without running the query. COALESCE reduces a domain to its base type.
    SELECT format('SELECT ARRAY[%s], ARRAY[%s] FROM (SELECT) AS one LEFT JOIN (SELECT * FROM %s LIMIT 0) AS q ON true',
                  string_agg(format('pg_catalog.pg_typeof(COALESCE(q.%s, NULL))', n), ', '),
                  string_agg(format('pg_catalog.to_regcollation(pg_catalog.pg_collation_for(q.%s::pg_catalog.text))', n), ', '), source)
      INTO statement FROM unnest(names) AS n;
    PERFORM set_config('search_path', query_path, true);
    EXECUTE statement INTO source_types, collations;
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);

    FOR i IN 1 .. cardinality(names) LOOP
        expression := format('q.%s::pg_catalog.%s', names[i], types[i]);
        -- The text columns are those that identify a record.
        IF types[i] = 'text' THEN
            expression := expression || ' COLLATE pg_catalog."C"';
            IF source_types[i] <> ALL ('{text,varchar,name,int2,int4,int8}'::regtype[])
               AND NOT EXISTS (SELECT FROM pg_enum AS e WHERE e.enumtypid = source_types[i]) THEN
                RAISE WARNING '% is imported from type %, which does not compare like text', names[i], source_types[i]
                    USING DETAIL = 'A retry that spells the value differently, for example in upper case, would run again.',
                          HINT = 'Convert the value to text in the same way in this query and in your calls, as in key::uuid::text or lower(key).';
            ELSIF EXISTS (SELECT FROM pg_collation AS c WHERE c.oid = collations[i] AND NOT c.collisdeterministic) THEN
                RAISE WARNING '% is imported from a column with a nondeterministic collation', names[i]
                    USING DETAIL = 'A retry that spells the value differently, for example in upper case, would run again.',
                          HINT = 'Normalize the value in the same way in this query and in your calls, as in lower(key) COLLATE "C".';
            END IF;
        -- idempotency_import_cast() cannot apply an explicit cast, such as from hstore to jsonb.
        ELSIF source_types[i] <> types[i]::regtype
              AND NOT EXISTS (SELECT FROM pg_cast AS c WHERE c.castsource = source_types[i] AND c.casttarget = types[i]::regtype AND c.castcontext = 'e') THEN
            expression := format('%s.idempotency_import_cast(q.%s, NULL::pg_catalog.%s)', schema, names[i], types[i]);
            checks := checks || format(' WHEN q.%s IS NOT NULL AND %s IS NULL THEN %L', names[i], expression,
                                       format('%s cannot be converted to %s', names[i], types[i]::regtype));
        END IF;
        columns := columns || format('%s AS %s', expression, names[i]);
    END LOOP;
    RETURN format('SELECT %s, CASE %s END AS invalid FROM %s', array_to_string(columns, ', '), checks, source);
END
$function$;

CREATE FUNCTION @extschema@.idempotency_import_has_record(scope text, operation text, request_key text) RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    has_record bool;
BEGIN
    EXECUTE format('SELECT true FROM %s.idempotency_record AS r WHERE r.scope = $1 AND r.operation = $2 AND r.request_key = $3', schema)
       INTO has_record USING scope, operation, request_key;
    RETURN has_record IS NOT NULL;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_read_requests(
    operation text,
    query text,
    query_path text,
    max_rows int4,
    OUT scope text,
    OUT request_key text,
    OUT request jsonb,
    OUT comparison jsonb,
    OUT response jsonb,
    OUT http_status int4,
    OUT created_at timestamptz,
    OUT conflict text
) RETURNS SETOF record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    is_distributed bool;
    statement text;
BEGIN
    EXECUTE format('SELECT %s.idempotency_is_distributed($1)', schema) INTO is_distributed USING (schema || '.idempotency_record')::regclass;
    statement := format($statement$
        WITH given AS %s (
            %s
        ), repeated AS MATERIALIZED (
            SELECT g.scope, g.request_key FROM given AS g GROUP BY g.scope, g.request_key HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 1
        )
        SELECT g.scope, g.request_key, i.kept_request,
               -- An unknown request is not compared, as with keep_request = nothing.
               CASE WHEN g.request IS NULL THEN '{"version": 1, "nothing": true}' ELSE i.comparison END,
               i.kept_response, COALESCE(g.http_status, 200), g.created_at,
               CASE WHEN g.invalid IS NOT NULL THEN g.invalid
                    WHEN g.response IS NULL THEN 'it has no response'
                    WHEN i.conflict IS NOT NULL THEN i.conflict
                    WHEN EXISTS (SELECT FROM repeated AS r WHERE r.scope OPERATOR(pg_catalog.=) g.scope AND r.request_key OPERATOR(pg_catalog.=) g.request_key)
                         THEN 'its key appears more than once'
                    WHEN NOT COALESCE(pg_catalog.isfinite(g.created_at)
                                      AND g.created_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp(), false)
                         THEN 'its time is null, infinite or in the future' END
          FROM (SELECT o.* FROM given AS o WHERE NOT %s OFFSET 0) AS g
         CROSS JOIN LATERAL %s.idempotency_imported(g.scope, $1, g.request_key, g.request, g.response, COALESCE(g.http_status, 200)) AS i
         WHERE $2 IS NULL OR g.invalid IS NOT NULL OR NOT (g.response IS NULL OR COALESCE(i.is_held, false))
         LIMIT $2
    $statement$,
        -- With a limit it is cheaper to run the query twice: for all keys, to find duplicates, and for a few bodies.
        CASE WHEN max_rows IS NULL OR is_distributed THEN 'MATERIALIZED' ELSE 'NOT MATERIALIZED' END,
        query,
        format(CASE WHEN is_distributed THEN '%s.idempotency_import_has_record(o.scope, $1, o.request_key)'
                    ELSE 'EXISTS (SELECT FROM %s.idempotency_record AS r
                                   WHERE r.scope OPERATOR(pg_catalog.=) o.scope AND r.operation OPERATOR(pg_catalog.=) $1
                                     AND r.request_key OPERATOR(pg_catalog.=) o.request_key)' END, schema),
        schema);
    PERFORM set_config('search_path', query_path, true);
    RETURN QUERY EXECUTE statement USING operation, max_rows;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_import_batches(operation text, query text, query_path text, max_rows int4, batch_size int4)
RETURNS TABLE (scopes text[], keys text[], requests jsonb[], comparisons jsonb[], responses jsonb[], statuses int4[], times timestamptz[])
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- Bounds memory, and keeps the arrays far below their limit of 1 GB.
    max_bytes CONSTANT int4 := 8 * 1024 * 1024;
    r record;
    size int4 := 0;
    bytes int8 := 0;
    conflicts int8 := 0;
    unfinished int8 := 0;
BEGIN
    FOR r IN EXECUTE format('SELECT r.*, pg_column_size(r.*) AS bytes FROM %s.idempotency_read_requests($1, $2, $3, $4) AS r
                              ORDER BY r.scope COLLATE "C", r.request_key COLLATE "C"', schema)
             USING operation, query, query_path, max_rows LOOP
        IF r.conflict = 'it has no response' THEN
            unfinished := unfinished + 1;
        ELSIF r.conflict IS NOT NULL THEN
            conflicts := conflicts + 1;
        ELSE
            size := size + 1;
            bytes := bytes + r.bytes;
            scopes[size] := r.scope;
            keys[size] := r.request_key;
            requests[size] := r.request;
            comparisons[size] := r.comparison;
            responses[size] := r.response;
            statuses[size] := r.http_status;
            times[size] := r.created_at;
            IF size = batch_size OR bytes >= max_bytes THEN
                RETURN NEXT;
                SELECT 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL INTO size, bytes, scopes, keys, requests, comparisons, responses, statuses, times;
            END IF;
        END IF;
    END LOOP;
    IF size > 0 THEN
        RETURN NEXT;
    END IF;
    IF conflicts > 0 THEN
        EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3)', schema)
          USING '22023', format('no requests were imported: conflicts in %s of the rows', conflicts),
                'find_request_import_conflicts() lists them, with the reason.';
    ELSIF unfinished > 0 THEN
        RAISE WARNING 'requests skipped because they have no response: %', unfinished
            USING HINT = 'Import again when they have finished. find_request_import_conflicts() lists them.';
    END IF;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_import_set_lock_timeout(milliseconds int4) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    propagation CONSTANT text := current_setting('citus.propagate_set_commands', true);
BEGIN
    PERFORM set_config('citus.propagate_set_commands', 'local', true) WHERE propagation IS NOT NULL;
    EXECUTE format('SET LOCAL lock_timeout = %s', milliseconds);
    PERFORM set_config('citus.propagate_set_commands', propagation, true) WHERE propagation IS NOT NULL;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_import_batch(
    operation text,
    may_wait bool,
    INOUT scopes text[],
    INOUT keys text[],
    INOUT requests jsonb[],
    INOUT comparisons jsonb[],
    INOUT responses jsonb[],
    INOUT statuses int4[],
    INOUT times timestamptz[],
    OUT written int8
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
-- Citus sends timestamps to workers as text.
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- Inserts the rows whose positions are listed in $9.
    insert_rows CONSTANT text := format($statement$
        INSERT INTO %s.idempotency_record (scope, operation, request_key, state, request, comparison, response, http_status, created_at, completed_at)
        SELECT b.scope, $1, b.key, 'completed', b.request, b.comparison, b.response, b.status, b.time, b.time
          FROM unnest($2, $3, $4, $5, $6, $7, $8) WITH ORDINALITY AS b (scope, key, request, comparison, response, status, time, n)
         WHERE b.n = ANY ($9)
            ON CONFLICT (scope, operation, request_key) DO NOTHING
    $statement$, schema);
    set_timeout CONSTANT text := format('SELECT %s.idempotency_import_set_lock_timeout($1)', schema);
    session_timeout CONSTANT int4 := 1000 * EXTRACT(epoch FROM current_setting('lock_timeout')::interval);
    wait_timeout int4;
    free int8[];
    held int8[];
    step int4 := cardinality(keys);
    inserted int8;
BEGIN
    written := 0;
    -- Taken first, so that the timeouts below can only come from held keys.
    EXECUTE format('LOCK TABLE %s.idempotency_record IN ROW EXCLUSIVE MODE', schema);
    EXECUTE format($statement$
        SELECT array_agg(b.n) FILTER (WHERE i.is_held IS NOT TRUE), array_agg(b.n) FILTER (WHERE i.is_held)
          FROM unnest($2, $3) WITH ORDINALITY AS b (scope, key, n), %s.idempotency_imported(b.scope, $1, b.key, NULL, '0', 200) AS i
    $statement$, schema) INTO free, held USING operation, scopes, keys;

    -- Waiting while holding inserted keys would block their retries and could deadlock. The check above misses keys
    -- that are taken after it or on another Citus node; a short timeout and bisection find those.
    EXECUTE set_timeout USING 100;
    WHILE cardinality(free) > 0 LOOP
        BEGIN
            EXECUTE insert_rows USING operation, scopes, keys, requests, comparisons, responses, statuses, times, free[:step];
            GET DIAGNOSTICS inserted = ROW_COUNT;
            written := written + inserted;
            free := free[step + 1:];
            step := LEAST(2 * step, cardinality(free));
        EXCEPTION WHEN lock_not_available THEN
            IF step = 1 THEN
                held := held || free[1];
                free := free[2:];
            END IF;
            step := (step + 1) / 2;
        END;
    END LOOP;

    IF may_wait AND written = 0 AND held IS NOT NULL THEN
        EXECUTE format('SELECT LEAST(1000 * EXTRACT(epoch FROM c.wait_timeout), 2147483647) FROM %s.operation_contract AS c
                         WHERE c.operation = $1 AND c.wait_timeout IS NOT NULL', schema) INTO wait_timeout USING operation;
        wait_timeout := COALESCE(wait_timeout, (SELECT s.setting::int4 FROM pg_settings AS s WHERE s.name = 'idempotency.wait_timeout'));
        -- No limit is -1 for wait_timeout, but 0 for lock_timeout.
        EXECUTE set_timeout USING CASE WHEN wait_timeout < 0 THEN session_timeout ELSE LEAST(GREATEST(wait_timeout, 1), NULLIF(session_timeout, 0)) END;
        BEGIN
            EXECUTE insert_rows USING operation, scopes, keys, requests, comparisons, responses, statuses, times, held[:1];
            GET DIAGNOSTICS written = ROW_COUNT;
            held := held[2:];
        EXCEPTION WHEN lock_not_available THEN
            EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
              USING '55P03', 'another transaction holds a key that is not imported yet',
                    'The import is incomplete. Run it again, or increase wait_timeout.', 'idempotency_in_progress';
        END;
    END IF;
    EXECUTE set_timeout USING session_timeout;

    IF written > 0 THEN
        EXECUTE format('SELECT %s.idempotency_reset_summaries($1)', schema) USING 'idempotency_record';
    END IF;
    SELECT array_agg(scopes[n]), array_agg(keys[n]), array_agg(requests[n]), array_agg(comparisons[n]), array_agg(responses[n]),
           array_agg(statuses[n]), array_agg(times[n])
      INTO scopes, keys, requests, comparisons, responses, statuses, times
      FROM unnest(held) AS n;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_write_requests(
    operation text,
    query text,
    max_rows int4,
    query_path text,
    OUT conflicts int8,
    OUT written int8
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    row_limit int4;
    b record;
BEGIN
    conflicts := 0;
    written := 0;
    -- The first pass skips held keys. If it inserts nothing, the second reads all remaining keys and waits for them,
    -- so that a result of 0 means that every key has a record.
    FOREACH row_limit IN ARRAY ARRAY[max_rows, NULL] LOOP
        FOR b IN EXECUTE format('SELECT * FROM %s.idempotency_import_batches($1, $2, $3, $4, $5)', schema)
                 USING operation, query, query_path, row_limit, max_rows LOOP
            LOOP
                EXECUTE format('SELECT * FROM %s.idempotency_import_batch($1, $2, $3, $4, $5, $6, $7, $8, $9)', schema) INTO b
                  USING operation, row_limit IS NULL, b.scopes, b.keys, b.requests, b.comparisons, b.responses, b.statuses, b.times;
                written := written + b.written;
                EXIT WHEN row_limit IS NOT NULL OR written > 0 OR b.keys IS NULL;
            END LOOP;
            EXIT WHEN row_limit IS NULL AND written > 0;
        END LOOP;
        EXIT WHEN written > 0;
    END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_require_import(
    operation text,
    query text,
    query_path text,
    max_rows int4
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, 'query must not be null'::text, 'Pass a value for every argument.'::text, 'idempotency_invalid_argument'::text)
     WHERE query IS NULL;
    -- With a valid request, so that a conflict can only come from the operation.
    SELECT @extschema@.idempotency_raise('22023'::text, i.conflict, 'Pass the name of your operation, as in place-order:v1.'::text, 'idempotency_invalid_argument'::text)
      FROM @extschema@.idempotency_imported('-'::text, operation, '-'::text, NULL::jsonb, '0'::jsonb, 200) AS i
     WHERE i.conflict IS NOT NULL;
    SELECT @extschema@.idempotency_require_columns(query, query_path, ARRAY['scope::pg_catalog.text', 'request_key::pg_catalog.text',
        'request::pg_catalog.jsonb', 'response::pg_catalog.jsonb', 'http_status::pg_catalog.int4', 'created_at::pg_catalog.timestamptz'], max_rows);
END;

CREATE FUNCTION @extschema@.idempotency_request_import_source(operation text, query text, query_path text) RETURNS text
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_import(operation, query, query_path, 0);
    SELECT @extschema@.idempotency_import_source(query, query_path,
        '{scope,request_key,request,response,http_status,created_at}'::text[], '{text,text,jsonb,jsonb,int4,timestamptz}'::text[]);
END;

CREATE OR REPLACE FUNCTION @extschema@.find_request_import_conflicts(
    operation text,
    query text,
    query_path text DEFAULT current_setting('search_path')
) RETURNS TABLE (
    scope text,
    request_key text,
    conflict text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT r.scope, r.request_key, r.conflict
      FROM @extschema@.idempotency_read_requests(operation, @extschema@.idempotency_request_import_source(operation, query, query_path), query_path, NULL::int4) AS r
     WHERE r.conflict IS NOT NULL
     ORDER BY r.scope COLLATE "C", r.request_key COLLATE "C", r.conflict COLLATE "C";
END;

CREATE OR REPLACE FUNCTION @extschema@.import_requests(
    operation text,
    query text,
    max_rows int4 DEFAULT 10000,
    query_path text DEFAULT current_setting('search_path')
) RETURNS int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('22023'::text, 'max_rows must be at least 1'::text, 'Pass the number of records to import per call, such as 10000.'::text, 'idempotency_invalid_argument'::text)
     WHERE COALESCE(max_rows, 0) < 1;
    SELECT w.written
      FROM @extschema@.idempotency_write_requests(operation, @extschema@.idempotency_request_import_source(operation, query, query_path), max_rows, query_path) AS w;
END;

CREATE PROCEDURE @extschema@.import_all_requests(
    operation text,
    query text,
    batch_size int4 DEFAULT 10000,
    query_path text DEFAULT current_setting('search_path'),
    INOUT imported int8 DEFAULT NULL
)
LANGUAGE plpgsql
AS $procedure$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    import_batch CONSTANT pg_catalog.text := pg_catalog.format('SELECT * FROM %s.idempotency_import_batch($1, $2, $3, $4, $5, $6, $7, $8, $9)', schema);
    b pg_catalog.record;
    held pg_catalog.record;
    remaining pg_catalog.int8;
BEGIN
    IF COALESCE(batch_size, 0) OPERATOR(pg_catalog.<) 1 THEN
        EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3)', schema)
          USING '22023', 'batch_size must be at least 1', 'Pass the number of records to import per transaction, such as 10000.';
    END IF;
    -- Inside a transaction block this fails, before any work is done. At a stricter isolation level, a concurrent call
    -- with an old key would cause a serialization failure.
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    EXECUTE pg_catalog.format('SELECT %s.idempotency_request_import_source($1, $2, $3)', schema) INTO query USING operation, query, query_path;
    -- Gives the record its columns, all NULL.
    EXECUTE pg_catalog.format('SELECT * FROM %s.idempotency_import_batches(NULL, NULL, NULL, NULL, NULL) LIMIT 0', schema) INTO held;
    imported := 0;

    -- The first COMMIT turns the loop's cursor into a holdable one, which keeps the batches in a temporary file.
    FOR b IN EXECUTE pg_catalog.format('SELECT b.*, pg_catalog.sum(pg_catalog.cardinality(b.keys)) OVER () AS total
                                          FROM %s.idempotency_import_batches($1, $2, $3, NULL, $4) AS b', schema)
             USING operation, query, query_path, batch_size LOOP
        IF remaining IS NULL THEN
            remaining := b.total;
            -- That takes time, so it happens before any key is inserted.
            COMMIT AND CHAIN;
        END IF;
        -- Held keys are tried again with each batch.
        EXECUTE import_batch INTO held
          USING operation, false, pg_catalog.array_cat(held.scopes, b.scopes), pg_catalog.array_cat(held.keys, b.keys),
                pg_catalog.array_cat(held.requests, b.requests), pg_catalog.array_cat(held.comparisons, b.comparisons),
                pg_catalog.array_cat(held.responses, b.responses), pg_catalog.array_cat(held.statuses, b.statuses),
                pg_catalog.array_cat(held.times, b.times);
        remaining := remaining OPERATOR(pg_catalog.-) pg_catalog.cardinality(b.keys);
        LOOP
            COMMIT AND CHAIN;
            imported := imported OPERATOR(pg_catalog.+) held.written;
            RAISE NOTICE 'imported % of % requests', imported, b.total;
            -- Wait for held keys after the last batch, or when there are too many to carry along.
            EXIT WHEN held.keys IS NULL
                   OR remaining OPERATOR(pg_catalog.>) 0 AND pg_catalog.cardinality(held.keys) OPERATOR(pg_catalog.<=) pg_catalog.cardinality(b.keys);
            EXECUTE import_batch INTO held
              USING operation, true, held.scopes, held.keys, held.requests, held.comparisons, held.responses, held.statuses, held.times;
        END LOOP;
    END LOOP;
END
$procedure$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_require_subscriber(
    name text,
    other text,
    problem text
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, problem, 'Pass a value for every argument.'::text, 'idempotency_invalid_argument'::text)
     WHERE other IS NULL;
    SELECT @extschema@.idempotency_raise('22023'::text, 'the name of a subscriber must have 1 to 255 bytes and must not be blank'::text,
               'Use the subscriber name that the consumers pass to accept_message().'::text, 'idempotency_invalid_argument'::text)
     WHERE NOT COALESCE(octet_length(name) <= 255 AND name ~ '[^ \t\n\f\r]', false);
    -- On a Citus worker, this look-up raises an error if the table is not distributed.
    SELECT FROM pg_extension AS e WHERE CASE WHEN e.extname = 'citus' THEN EXISTS (SELECT FROM @extschema@.find_request(name, 'accept:v1'::text, '-'::text)) END;
    SELECT @extschema@.idempotency_raise('55000'::text, 'the history of a subscriber can only be changed at isolation level READ COMMITTED'::text,
               'Use READ COMMITTED. An older snapshot could miss recently accepted messages, which would then be applied again.'::text, 'idempotency_wrong_state'::text)
     WHERE current_setting('transaction_isolation') = ANY (ARRAY['repeatable read', 'serializable']);
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_read_history(
    subscriber text,
    query text,
    query_path text,
    OUT message_id text,
    OUT accepted_at timestamptz,
    OUT is_known bool,
    OUT conflict text
) RETURNS SETOF record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
BEGIN
    -- Names in the query are resolved with the caller's path, so all other names are qualified. The SET clause
    -- restores the path on return.
    PERFORM pg_catalog.set_config('search_path', query_path, true);
    RETURN QUERY EXECUTE pg_catalog.format($statement$
        WITH history AS MATERIALIZED (
            %s
        )
        SELECT h.message_id, h.accepted_at, a.message_id IS NOT NULL,
               CASE WHEN h.invalid IS NOT NULL THEN h.invalid
                    WHEN COALESCE(h.message_id, '') OPERATOR(pg_catalog.=) '' THEN 'it has no id'
                    WHEN pg_catalog.octet_length(h.message_id) OPERATOR(pg_catalog.>) 255 THEN 'its id is longer than 255 bytes'
                    WHEN NOT COALESCE(pg_catalog.isfinite(h.accepted_at)
                                      AND h.accepted_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp(), false)
                         THEN 'its time is null, infinite or in the future'
                    WHEN pg_catalog.count(*) OVER (PARTITION BY h.message_id) OPERATOR(pg_catalog.>) 1 THEN 'its id appears more than once'
                    WHEN a.accepted_at OPERATOR(pg_catalog.<>) h.accepted_at THEN 'it was accepted here at another time' END
          FROM history AS h
          LEFT JOIN %s.accepted_message AS a
            ON a.subscriber OPERATOR(pg_catalog.=) $1 AND a.message_id OPERATOR(pg_catalog.=) h.message_id
    $statement$, query, schema) USING subscriber;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_import_history(
    subscriber text,
    query text,
    query_path text,
    OUT conflicts int8,
    OUT new int8,
    OUT written int8
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
BEGIN
    -- The content of the messages is unknown, so redeliveries are not compared, as with keep_request = nothing.
    EXECUTE pg_catalog.format($statement$
        WITH history AS MATERIALIZED (
            SELECT h.message_id, h.accepted_at, h.is_known, h.conflict
              FROM %1$s.idempotency_read_history($1, $2, $3) AS h
        ), written AS (
            INSERT INTO %1$s.accepted_message (subscriber, message_id, comparison, accepted_at)
            SELECT $1, h.message_id, '{"version": 1, "nothing": true}', h.accepted_at
              FROM history AS h
             WHERE NOT h.is_known AND NOT EXISTS (SELECT FROM history AS c WHERE c.conflict IS NOT NULL)
             ORDER BY h.message_id
                ON CONFLICT (subscriber, message_id) DO NOTHING
            RETURNING true
        )
        SELECT (SELECT pg_catalog.count(*) FROM history AS h WHERE h.conflict IS NOT NULL),
               (SELECT pg_catalog.count(*) FROM history AS h WHERE NOT h.is_known),
               (SELECT pg_catalog.count(*) FROM written)
    $statement$, schema) INTO conflicts, new, written USING subscriber, query, query_path;
    IF written > 0 THEN
        EXECUTE format('SELECT %s.idempotency_reset_summaries($1)', schema) USING 'accepted_message';
    END IF;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.find_import_conflicts(
    subscriber text,
    query text,
    query_path text DEFAULT current_setting('search_path')
) RETURNS TABLE (
    message_id text,
    conflict text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_subscriber(subscriber, query, 'query must not be null'::text);
    SELECT @extschema@.idempotency_require_columns(query, query_path, ARRAY['message_id::pg_catalog.text', 'accepted_at::pg_catalog.timestamptz'], 0);
    SELECT h.message_id, h.conflict
      FROM @extschema@.idempotency_read_history(subscriber,
               @extschema@.idempotency_import_source(query, query_path, '{message_id,accepted_at}'::text[], '{text,timestamptz}'::text[]), query_path) AS h
     WHERE h.conflict IS NOT NULL
     ORDER BY h.message_id COLLATE "C", h.conflict COLLATE "C";
END;

CREATE OR REPLACE FUNCTION @extschema@.import_messages(
    subscriber text,
    query text,
    query_path text DEFAULT current_setting('search_path')
) RETURNS int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_subscriber(subscriber, query, 'query must not be null'::text);
    SELECT @extschema@.idempotency_require_columns(query, query_path, ARRAY['message_id::pg_catalog.text', 'accepted_at::pg_catalog.timestamptz'], 0);
    SELECT i.written
      FROM @extschema@.idempotency_import_history(subscriber,
               @extschema@.idempotency_import_source(query, query_path, '{message_id,accepted_at}'::text[], '{text,timestamptz}'::text[]), query_path) AS i
     WHERE (SELECT @extschema@.idempotency_raise('22023'::text,
                       format('no messages were imported: conflicts in %s of the rows', i.conflicts),
                       'find_import_conflicts() lists them, with the reason.'::text, 'idempotency_invalid_argument'::text)
             WHERE i.conflicts > 0) IS NULL
       AND (SELECT @extschema@.idempotency_raise('40001'::text, 'a message was accepted during the import'::text,
                       'Stop the consumers of this subscriber, and import again.'::text, NULL::text)
             WHERE i.conflicts = 0 AND i.written < i.new) IS NULL;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_rename_history(
    subscriber text,
    new_name text
) RETURNS int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
-- Citus sends timestamps to workers as text.
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    tables CONSTANT pg_catalog.text[] := ARRAY['processed_message', 'accepted_message', 'accepted_position'];
    table_name pg_catalog.text;
    is_taken pg_catalog.bool;
    relation pg_catalog.regclass;
    is_distributed pg_catalog.bool;
    statement pg_catalog.text;
    renamed pg_catalog.int8;
    total pg_catalog.int8 := 0;
BEGIN
    IF pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool THEN
        -- Fail before waiting for locks, with the server's message.
        EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3, NULL)', schema)
          USING '25006', 'cannot execute UPDATE in a read-only transaction', 'Rename the subscriber on the primary.';
    END IF;
    -- Wait for running calls and block new ones. With a weaker lock, a call that has only read the table could still
    -- insert under the old name.
    FOREACH table_name IN ARRAY tables LOOP
        EXECUTE pg_catalog.format('LOCK TABLE %s.%I IN ACCESS EXCLUSIVE MODE', schema, table_name);
    END LOOP;
    FOREACH table_name IN ARRAY tables LOOP
        EXECUTE pg_catalog.format('SELECT EXISTS (SELECT 1 FROM %s.%I AS r WHERE r.subscriber OPERATOR(pg_catalog.=) $1)', schema, table_name)
           INTO is_taken USING new_name;
        IF is_taken THEN
            RETURN NULL;
        END IF;
    END LOOP;
    FOREACH table_name IN ARRAY tables LOOP
        relation := format('%s.%I', schema, table_name);
        EXECUTE format('SELECT %s.idempotency_is_distributed($1)', schema) INTO is_distributed USING relation;
        -- Citus cannot update a distribution column, so the rows are copied and then deleted.
        SELECT CASE WHEN is_distributed
                    THEN format('INSERT INTO %1$s (%2$s) SELECT %3$s FROM %1$s AS r WHERE r.subscriber = $1', relation,
                                string_agg(quote_ident(a.attname), ', '), string_agg(COALESCE(c.new_value, format('r.%I', a.attname)), ', '))
                    ELSE format('UPDATE %s AS r SET %s WHERE r.subscriber = $1', relation,
                                string_agg(quote_ident(a.attname) || ' = ' || c.new_value, ', ')) END
          INTO statement
          FROM pg_attribute AS a, LATERAL (SELECT CASE
                   WHEN a.attname = 'subscriber' THEN '$2'
                   -- A digest covers the old name and cannot be recomputed.
                   WHEN a.attname = 'comparison' AND table_name = 'accepted_message' THEN $value$
                       CASE WHEN r.comparison ? 'digest' AND NOT r.comparison ? 'digest_scope' THEN r.comparison || $3 ELSE r.comparison END$value$
                   WHEN a.attname <> CASE table_name WHEN 'processed_message' THEN 'processed_at' ELSE 'accepted_at' END THEN NULL
                   -- Retention counts from the commit of a late transaction, which only the old row's xmin identifies.
                   -- Citus does not expose xmin, so there the retention starts again.
                   WHEN is_distributed THEN '$4'
                   ELSE format($value$GREATEST(r.%I, (
                       SELECT max(COALESCE(l.seen_at, $4))
                         FROM %s.idempotency_late_transaction AS l
                        WHERE l.transaction_id = r.xmin
                           OR r.xmin::text::int8 BETWEEN l.transaction_id::text::int8 AND l.last_transaction_id::text::int8))$value$, a.attname, schema)
               END) AS c (new_value)
         WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '';
        EXECUTE statement USING subscriber, new_name, jsonb_build_object('digest_scope', subscriber), clock_timestamp();
        GET DIAGNOSTICS renamed = ROW_COUNT;
        total := total + renamed;
        IF is_distributed THEN
            EXECUTE format('DELETE FROM %s AS r WHERE r.subscriber = $1', relation) USING subscriber;
        ELSIF renamed > 0 AND table_name <> 'accepted_position' THEN
            EXECUTE format('SELECT %s.idempotency_reset_summaries($1)', schema) USING table_name;
        END IF;
    END LOOP;
    RETURN total;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_refuse_change() RETURNS trigger
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    -- Does not call idempotency_raise(), which the role that updates the table may not be allowed to execute.
    RAISE EXCEPTION USING ERRCODE = '55000', MESSAGE = 'the history of attempts cannot be changed',
        CONSTRAINT = 'idempotency_wrong_state', DETAIL = 'Reason: idempotency_wrong_state.',
        HINT = 'History entries can only be inserted, or deleted with their record.';
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_forget_rows(
    scope text,
    account_id int8,
    operation text DEFAULT NULL,
    request_key text DEFAULT NULL
) RETURNS int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
-- Citus sends times to the workers in this format.
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    records record;
    which pg_catalog.text;
    forgotten pg_catalog.int8 := 0;
    changed pg_catalog.int8;
    is_open pg_catalog.bool;
BEGIN
    FOR records IN EXECUTE pg_catalog.format($$
        SELECT t.* FROM %1$s.idempotency_record_tables() AS t
         WHERE $1 IS NULL OR t.built_in IS NOT DISTINCT FROM (SELECT o FROM %1$s.idempotency_built_in_operations() AS o WHERE o OPERATOR(pg_catalog.=) $1)
        $$, schema) USING operation
    LOOP
        records.state := pg_catalog.replace(records.state, '{schema}', schema);
        which := CASE WHEN operation IS NULL THEN records.is_of_scope ELSE records.is_request END;
        -- The tombstone's retention begins now. An abandoned key has something to erase if it belonged to an attempt.
        EXECUTE pg_catalog.format($$
            UPDATE %1$s.%2$I AS r SET %3$s, %4$I = $5
             WHERE %5$s AND (%7$s OPERATOR(pg_catalog.=) ANY ('{completed,refused}') AND NOT %6$s%8$s)
            $$, schema, records.table_name, COALESCE(records.erase, records.mark_gone), records.completed_at, which, records.is_erased, records.state,
            CASE WHEN records.built_in IS NULL
                 THEN $$ OR r.state OPERATOR(pg_catalog.=) 'abandoned' AND pg_catalog.num_nonnulls(r.request, r.comparison, r.attempt) OPERATOR(pg_catalog.>) 0$$ END)
          USING scope, account_id, operation, request_key, pg_catalog.clock_timestamp();
        GET DIAGNOSTICS changed = ROW_COUNT;
        forgotten := forgotten OPERATOR(pg_catalog.+) changed;
        IF records.built_in IS NULL THEN
            -- The columns of its key have the same names as those of the record.
            EXECUTE pg_catalog.format($$
                DELETE FROM %1$s.idempotency_attempt_history AS r
                 WHERE %2$s AND EXISTS (SELECT FROM %1$s.idempotency_record AS k
                                         WHERE k.scope OPERATOR(pg_catalog.=) r.scope AND k.operation OPERATOR(pg_catalog.=) r.operation
                                           AND k.request_key OPERATOR(pg_catalog.=) r.request_key AND k.state OPERATOR(pg_catalog.=) 'gone')
                $$, schema, which) USING scope, account_id, operation, request_key;
        END IF;
        EXECUTE pg_catalog.format($$
            SELECT EXISTS (SELECT 1 FROM %1$s.%2$I AS r WHERE %3$s AND %4$s OPERATOR(pg_catalog.=) ANY ('{pending,unknown}'))
            $$, schema, records.table_name, which, records.state)
           INTO is_open USING scope, account_id, operation, request_key;
        IF is_open THEN
            EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
              USING CASE WHEN operation IS NULL THEN '01000' ELSE '55000' END,
                    CASE WHEN operation IS NULL THEN 'requests that are not finished were not erased' ELSE 'request is not finished' END,
                    'Finish the request, then retry. To end an attempt, use reconcile_attempt() with verdict completed or refused; after a retry verdict, use begin_attempt() and refuse_attempt().',
                    'idempotency_wrong_state';
        END IF;
    END LOOP;
    RETURN forgotten;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_compact_late_transactions() RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Prepared transactions that have committed are merged into one row, so that their number does not grow. Transaction
    -- IDs wrap around at 2^32: no range spans more than half of them. Rows that another purge has locked are skipped, and
    -- their records are not purged yet.
    WITH committed AS (
        DELETE FROM @extschema@.idempotency_late_transaction
         WHERE ctid = ANY (ARRAY(
                   SELECT l.ctid FROM @extschema@.idempotency_late_transaction AS l WHERE l.seen_at IS NULL FOR UPDATE SKIP LOCKED))
        RETURNING transaction_id::text::int8 AS first, COALESCE(last_transaction_id, transaction_id)::text::int8 AS last
    )
    INSERT INTO @extschema@.idempotency_late_transaction (transaction_id, last_transaction_id, seen_at)
    SELECT min(c.first)::text::xid,
           CASE WHEN max(c.last) > min(c.first)
                THEN max(c.last)::text::xid END,
           clock_timestamp()
      FROM committed AS c GROUP BY c.first >> 31;
    -- A row is obsolete when every current retention has passed since. It is kept for at least a year, in case that a
    -- retention is set or extended.
    DELETE FROM @extschema@.idempotency_late_transaction
     WHERE ctid = ANY (ARRAY(
               SELECT l.ctid FROM @extschema@.idempotency_late_transaction AS l
                WHERE l.seen_at < (
                          SELECT LEAST(min(e.expired_before), @extschema@.idempotency_before('1 year'::interval, '0'::interval))
                            FROM @extschema@.idempotency_expiry() AS e)
                  FOR UPDATE SKIP LOCKED));
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_begin_round() RETURNS int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- By name, since a table may have been replaced by another, such as a partitioned one.
    WITH relation AS (
        SELECT COALESCE(p.relid, c.oid) AS oid
          FROM pg_extension AS e
          JOIN pg_class AS c ON c.relnamespace = e.extnamespace
          JOIN @extschema@.idempotency_record_tables() AS t ON t.table_name = c.relname
          LEFT JOIN LATERAL pg_partition_tree(c.oid) AS p ON p.isleaf
         WHERE e.extname = 'idempotency'
    ), dropped AS (
        DELETE FROM @extschema@.idempotency_purge_state WHERE relation::oid <> ALL (SELECT r.oid FROM relation AS r)
    ), dropped_summary AS (
        DELETE FROM @extschema@.idempotency_purge_summary WHERE relation::oid <> ALL (SELECT r.oid FROM relation AS r)
    )
    INSERT INTO @extschema@.idempotency_purge_state (relation)
    SELECT r.oid FROM relation AS r
     WHERE r.oid <> ALL (SELECT p.relation::oid FROM @extschema@.idempotency_purge_state AS p)
     ORDER BY r.oid
        ON CONFLICT DO NOTHING;
    SELECT @extschema@.idempotency_compact_late_transactions();
    SELECT COALESCE(max(p.round), 0) + 1 FROM @extschema@.idempotency_purge_state AS p;
END;

CREATE FUNCTION @extschema@.idempotency_oldest_records(
    records regclass,
    columns text,
    condition text
) RETURNS TABLE (operation text, state text, completed_at timestamptz)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 10
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    RETURN QUERY EXECUTE pg_catalog.format('SELECT %s FROM ONLY %s AS r WHERE %s GROUP BY 1, 2', columns, records, condition);
END
$function$;

CREATE FUNCTION @extschema@.idempotency_summarize_blocks(records regclass, start_block int8, end_block int8) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Times are seconds since the epoch, because a retention may exceed the range of timestamptz.
    WITH source AS MATERIALIZED (
        SELECT t.built_in, c.relnamespace::regnamespace AS schema, @extschema@.idempotency_retentions() AS retentions,
               format('%s::text, %s, min(r.%I)', COALESCE(quote_literal(t.built_in), 'r.operation'),
                      replace(t.state, '{schema}', c.relnamespace::regnamespace::text), t.completed_at) AS columns
          FROM pg_class AS c
          JOIN @extschema@.idempotency_record_tables() AS t ON t.table_name = c.relname
         WHERE c.oid = COALESCE(pg_partition_root(records), records)
    ), contract AS MATERIALIZED (
        SELECT c.key AS operation, (c.value ->> 0)::float8 AS retention, (c.value ->> 1)::float8 AS tombstone_retention
          FROM source AS s, jsonb_each(s.retentions) AS c
         WHERE COALESCE(c.key = s.built_in, c.key <> ALL (SELECT @extschema@.idempotency_built_in_operations()))
    ), summary AS MATERIALIZED (
        SELECT b.block, LEAST(
                   -- A record that is finished after this snapshot is not due before the shortest retention has passed. The
                   -- limit of one day covers rows that are written with plain SQL or by logical replication.
                   (SELECT date_part('epoch', now()) + LEAST(86400, min(c.retention)) FROM contract AS c),
                   (SELECT min(date_part('epoch', o.completed_at) + c.retention + CASE WHEN o.state = 'gone' THEN c.tombstone_retention ELSE 0 END)
                      FROM @extschema@.idempotency_oldest_records(records, s.columns, format(
                               'r.ctid >= ''(%s,0)'' AND r.ctid < ''(%s,0)'' AND %s.idempotency_offer_processor()',
                               b.block, b.block + 128, s.schema)) AS o
                      JOIN contract AS c ON c.operation = o.operation
                     WHERE o.state <> ALL (ARRAY['pending', 'unknown']))) AS due_at
          FROM source AS s, generate_series(start_block / 128 * 128, end_block - 128, 128) AS b (block)
    )
    INSERT INTO @extschema@.idempotency_purge_summary (relation, first_block, valid_during, fingerprint)
    SELECT records, m.block, tstzrange(now(), to_timestamp(m.due_at)),
           (SELECT @extschema@.idempotency_summary_fingerprint(records, s.retentions) FROM source AS s)
      FROM summary AS m
     -- A range that still has a due record, such as a locked one, gets no summary.
     WHERE m.due_at > date_part('epoch', now());
END;

CREATE FUNCTION @extschema@.reset_purge_summaries() RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_reset_purge_summaries_0_3';

CREATE OR REPLACE VIEW @extschema@.idempotency_purge_progress WITH (security_barrier) AS
    SELECT p.relation::text AS table_name, p.started_at, p.finished_at,
           -- Sessions that still run the 0.2.0 library do not reset blocks_skipped.
           GREATEST(p.blocks_total - p.blocks_skipped, 0) AS blocks_total,
           GREATEST(p.blocks_read - p.blocks_skipped, 0) AS blocks_read,
           p.records_purged, p.blocks_skipped
      FROM @extschema@.idempotency_purge_state AS p;

CREATE FUNCTION @extschema@.idempotency_apply_grant_change() RETURNS trigger
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET citus.enable_ddl_propagation = off
AS $function$
BEGIN
    EXECUTE format('SELECT %I.idempotency_store_grant($1, $2, $3, $4)', TG_TABLE_SCHEMA)
      USING quote_ident(NEW.role)::regrole, NEW.access, NEW.scopes, NEW.scope_setting;
    RETURN NULL;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_is_distributed(relation regclass) RETURNS bool
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
        RETURN false;
    END IF;
    RETURN EXISTS (SELECT FROM pg_dist_partition AS p WHERE p.logicalrelid = relation);
END
$function$;

CREATE FUNCTION @extschema@.idempotency_propagate_grant(role regrole, access text, scopes text[], scope_setting text) RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    role_name CONSTANT text := (SELECT r.rolname FROM pg_roles AS r WHERE r.oid = role::oid);
    changes regclass;
    node text;
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NULL OR current_setting('citus.enable_ddl_propagation', true) = 'off' OR role_name IS NULL THEN
        RETURN false;
    END IF;
    -- Until a table is distributed, each node is a separate installation.
    SELECT format('%s.idempotency_grant_change', e.extnamespace::regnamespace) INTO changes
      FROM pg_extension AS e
      JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
      JOIN pg_dist_partition AS p ON d.classid = 'pg_class'::regclass AND p.logicalrelid = d.objid
     WHERE e.extname = 'idempotency' AND p.partkey IS NOT NULL
     LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    SELECT min(format('%s:%s', n.nodename, n.nodeport)) INTO node
      FROM pg_dist_node AS n
     WHERE n.isactive AND n.noderole = 'primary'
       AND NOT EXISTS (SELECT FROM pg_dist_shard AS s JOIN pg_dist_placement AS p USING (shardid)
                        WHERE s.logicalrelid = changes AND p.groupid = n.groupid);
    IF node IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = format('cannot change grants on Citus node %s', node),
            HINT = 'Run CALL distribute_idempotency() on the coordinator first.';
    END IF;
    -- Makes all nodes apply concurrent changes in the same order.
    EXECUTE format('LOCK TABLE %s IN EXCLUSIVE MODE', changes);
    EXECUTE format('INSERT INTO %s VALUES (%L, %L, %L, %L)', changes, role_name, access, scopes, scope_setting);
    RETURN true;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_plan_call(request internal) RETURNS internal
LANGUAGE c STABLE STRICT PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_plan_call_0_3';

CREATE FUNCTION @extschema@.idempotency_citus_tables() RETURNS TABLE (
    relation regclass,
    distribution_column text,
    colocate_with text,
    functions regprocedure[]
)
LANGUAGE sql STABLE PARALLEL UNSAFE ROWS 10
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Not colocated with the application's tables: Citus rejects a transaction in which two roles change colocated tables.
    SELECT format('%s.%I', e.extnamespace::regnamespace, t.name)::regclass, t.distribution_column,
           COALESCE(e.extnamespace::regnamespace::text || '.' || t.colocate_with, 'none'),
           ARRAY(SELECT p.oid::regprocedure
                   FROM pg_depend AS d
                   JOIN pg_proc AS p ON d.classid = 'pg_proc'::regclass AND p.oid = d.objid
                  WHERE d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
                    AND p.proname = ANY (t.functions))
      FROM pg_extension AS e
     CROSS JOIN (VALUES
        ('account', 'account_id', NULL, '{debit_once, debit_request, consume_once}'::name[]),
        ('request_result', 'account_id', 'account', NULL),
        ('processed_message', 'message_id', NULL, NULL),
        ('idempotency_record', 'scope', NULL,
         '{run_once, run_sql_once, find_request, abandon_request, begin_attempt, renew_attempt, checkpoint_attempt, complete_attempt,
           refuse_attempt, mark_attempt_unknown, release_attempt, retry_attempt, find_attempt, reconcile_attempt}'),
        ('idempotency_attempt_history', 'scope', 'idempotency_record', NULL),
        ('accepted_message', 'subscriber', NULL, '{accept_message, accept_messages}'),
        ('accepted_position', 'subscriber', 'accepted_message', '{accept_position, accept_positions}'),
        ('idempotency_provider_secret', NULL, NULL, NULL),
        ('operation_contract', NULL, NULL, NULL),
        ('idempotency_grant_change', NULL, NULL, NULL)
           ) AS t (name, distribution_column, colocate_with, functions)
     WHERE e.extname = 'idempotency'
     ORDER BY t.colocate_with IS NOT NULL, t.name;
END;

CREATE FUNCTION @extschema@.idempotency_query_nodes(query text) RETURNS TABLE (node text, is_worker bool, result text)
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 10
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    succeeded bool;
BEGIN
    FOR node, is_worker, result, succeeded IN
        SELECT format('%s:%s', n.nodename, n.nodeport), n.groupid <> 0, r.result, r.success
          FROM run_command_on_all_nodes(query) AS r JOIN pg_dist_node AS n USING (nodeid)
    LOOP
        IF NOT succeeded THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = format('could not set up extension "idempotency" on Citus node %s', node),
                DETAIL = result, HINT = 'Correct the problem, then call distribute_idempotency() again.';
        END IF;
        RETURN NEXT;
    END LOOP;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_row_digests(relation regclass, max_rows int4) RETURNS text[]
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
SET IntervalStyle = postgres
SET TimeZone = 'UTC'
AS $function$
DECLARE
    digests text[];
BEGIN
    EXECUTE format($$SELECT ARRAY(SELECT encode(sha256(convert_to(format('%%s', r), 'UTF8')), 'hex') FROM %s AS r LIMIT $1)$$, relation)
       INTO digests USING max_rows;
    RETURN digests;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_check_worker_rows() RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH local AS MATERIALIZED (
        SELECT t.relation, t.distribution_column IS NULL AS is_reference
          FROM @extschema@.idempotency_citus_tables() AS t
         WHERE NOT @extschema@.idempotency_is_distributed(t.relation)
    )
    SELECT @extschema@.idempotency_raise('55000'::text,
               format(CASE WHEN t.is_reference THEN 'table %s on worker %s differs from the coordinator''s'
                           ELSE 'table %s has local rows on worker %s' END, t.relation, n.node),
               'Distribution keeps only the coordinator''s rows. Copy any rows worth keeping to the coordinator, then delete all rows of this table on the worker.'::text, NULL::text)
      FROM local AS t
     CROSS JOIN LATERAL @extschema@.idempotency_query_nodes(format('SELECT %s(%L::pg_catalog.regclass, %L::pg_catalog.int4)',
               '@extschema@.idempotency_row_digests(regclass, int4)'::regprocedure::regproc, t.relation,
               CASE WHEN NOT t.is_reference THEN 1 END)) AS n
     WHERE n.is_worker
       AND NOT n.result::text[] <@ CASE WHEN t.is_reference THEN @extschema@.idempotency_row_digests(t.relation, NULL::int4) ELSE '{}' END;
END;

CREATE FUNCTION @extschema@.idempotency_prepare_node(owner regrole) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET citus.enable_ddl_propagation = off
BEGIN ATOMIC
    WITH member AS (
        SELECT d.classid, d.objid
          FROM pg_extension AS e
          JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
         WHERE e.extname = 'idempotency'
    )
    SELECT @extschema@.idempotency_execute(ARRAY(
        -- On a new node, Citus creates the extension as a superuser.
        SELECT format('ALTER TABLE %s OWNER TO %s', c.oid::regclass, owner)
          FROM member AS m JOIN pg_class AS c ON m.classid = 'pg_class'::regclass AND c.oid = m.objid
         WHERE c.relkind = 'r' AND c.relowner <> owner::oid
        UNION ALL
        -- The rebalancer creates the triggers of a shard as the table owner.
        SELECT format('GRANT EXECUTE ON FUNCTION %s TO %s', p.oid::regprocedure, owner)
          FROM member AS m JOIN pg_proc AS p ON m.classid = 'pg_proc'::regclass AND p.oid = m.objid
         WHERE p.prorettype = 'trigger'::regtype
        UNION ALL
        -- The account is not part of the primary key, so the two tables cannot be colocated.
        SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', c.conrelid::regclass, c.conname)
          FROM member AS m JOIN pg_constraint AS c ON m.classid = 'pg_class'::regclass AND c.conrelid = m.objid
         WHERE c.conname = 'processed_message_account_id_fkey'
        UNION ALL
        SELECT format('ALTER FUNCTION %s SUPPORT %s', f, '@extschema@.idempotency_plan_call(internal)'::regprocedure::regproc)
          FROM @extschema@.idempotency_citus_tables() AS t CROSS JOIN LATERAL unnest(t.functions) AS f
        UNION ALL
        -- By name, because the install script creates these functions later.
        SELECT format('SELECT %1$s.idempotency_sync_owner(), %1$s.idempotency_distribute_views()', e.extnamespace::regnamespace)
          FROM pg_extension AS e WHERE e.extname = 'idempotency'));
END;

CREATE FUNCTION @extschema@.idempotency_distribute_tables(schema regnamespace, delegate_calls bool) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning
AS $function$
DECLARE
    tables CONSTANT text := format('SELECT * FROM %s.idempotency_citus_tables()', schema);
    t record;
BEGIN
    -- The extension's triggers change no other distributed table, so they are safe on shards.
    SET LOCAL citus.enable_unsafe_triggers = on;
    SET LOCAL citus.multi_shard_modify_mode = sequential;
    FOR t IN EXECUTE tables LOOP
        IF NOT EXISTS (SELECT FROM pg_dist_partition AS p WHERE p.logicalrelid = t.relation AND (p.partkey IS NOT NULL OR p.repmodel = 't')) THEN
            IF t.distribution_column IS NULL THEN
                PERFORM create_reference_table(t.relation);
            ELSE
                PERFORM create_distributed_table(t.relation, t.distribution_column, colocate_with => t.colocate_with);
            END IF;
        END IF;
    END LOOP;
    FOR t IN EXECUTE tables LOOP
        -- Citus leaves a copy of the rows in the coordinator's files, where forget_scope() cannot erase it.
        IF pg_relation_size(t.relation) > 0 THEN
            PERFORM truncate_local_data_after_distributing_table(t.relation);
        END IF;
        IF delegate_calls THEN
            PERFORM create_distributed_function(f, t.distribution_column, colocate_with => t.relation::text) FROM unnest(t.functions) AS f;
        END IF;
    END LOOP;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_copy_grants(schema regnamespace) RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    grants CONSTANT text := format('%s.idempotency_grant AS g JOIN pg_catalog.pg_roles AS r ON r.oid OPERATOR(pg_catalog.=) g.role::pg_catalog.oid', schema);
    change record;
BEGIN
    EXECUTE format('LOCK TABLE %s.idempotency_grant_change IN EXCLUSIVE MODE', schema);
    -- Revokes every grant that any node has, then repeats the coordinator's.
    FOR change IN EXECUTE format($$
        SELECT r.rolname, g.access, g.scopes, g.scope_setting FROM %s
         UNION
        SELECT unnest(n.result::name[]), NULL, NULL, NULL FROM %s.idempotency_query_nodes($1) AS n
         ORDER BY access NULLS FIRST$$, grants, schema) USING format('SELECT ARRAY(SELECT r.rolname FROM %s)', grants)
    LOOP
        EXECUTE format('INSERT INTO %s.idempotency_grant_change VALUES (%L, %L, %L, %L)',
                       schema, change.rolname, change.access, change.scopes, change.scope_setting);
    END LOOP;
END
$function$;

CREATE PROCEDURE @extschema@.distribute_idempotency(delegate_calls bool DEFAULT true)
LANGUAGE plpgsql
AS $procedure$
DECLARE
    schema pg_catalog.regnamespace;
    owner pg_catalog.regrole;
BEGIN
    SET LOCAL search_path = pg_catalog, pg_temp;
    IF to_regclass('pg_catalog.pg_dist_partition') IS NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'extension "citus" is not installed in this database',
            HINT = 'distribute_idempotency() is only needed on a Citus cluster.';
    END IF;
    SELECT c.relnamespace, c.relowner INTO schema, owner
      FROM pg_extension AS e JOIN pg_class AS c ON c.relnamespace = e.extnamespace
     WHERE e.extname = 'idempotency' AND c.relname = 'idempotency_grant';
    IF delegate_calls IS NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'delegate_calls must not be null';
    ELSIF NOT (SELECT r.rolsuper FROM pg_roles AS r WHERE r.rolname = CURRENT_USER) THEN
        RAISE insufficient_privilege USING MESSAGE = 'must be superuser to distribute extension "idempotency"';
    ELSIF (SELECT g.groupid FROM pg_dist_local_group AS g) <> 0 THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'distribute_idempotency() must be called on the coordinator';
    ELSIF NOT EXISTS (SELECT FROM pg_dist_node AS n WHERE n.groupid = 0) THEN
        -- It would have no copy of the reference tables, and so would miss changes to contracts and grants.
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the coordinator is not registered as a Citus node',
            HINT = 'Call citus_set_coordinator_host() first.';
    ELSIF NOT (SELECT r.rolcanlogin FROM pg_roles AS r WHERE r.oid = owner::oid) THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = format('role %s, which owns the tables, cannot log in', owner),
            HINT = format('Citus connects to other nodes as this role. Run ALTER ROLE %s LOGIN.', owner);
    END IF;
    EXECUTE format('SELECT %s.idempotency_check_worker_rows()', schema);
    -- The next step uses separate connections, which must not wait for this session's locks.
    COMMIT;

    SET LOCAL search_path = pg_catalog, pg_temp;
    EXECUTE format('SELECT FROM %s.idempotency_query_nodes($1)', schema)
      USING format('SELECT %s.idempotency_prepare_node(%L::pg_catalog.regrole)', schema, owner);
    PERFORM replicate_reference_tables('block_writes');
    COMMIT;

    SET LOCAL search_path = pg_catalog, pg_temp;
    -- A worker may have accepted a call in the meantime.
    EXECUTE format('SELECT %s.idempotency_check_worker_rows()', schema);
    EXECUTE format('SELECT %s.idempotency_distribute_tables($1, $2)', schema) USING schema, delegate_calls;
    COMMIT;

    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL search_path = pg_catalog, pg_temp;
    EXECUTE format('SET LOCAL ROLE %s', owner);
    EXECUTE format('SELECT %s.idempotency_copy_grants($1)', schema) USING schema;
    COMMIT;
END
$procedure$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_privilege(
    OUT access text,
    OUT privilege text
) RETURNS SETOF record
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT a.access, o.privilege
      FROM (VALUES
        (ARRAY['use'], ARRAY[
            'debit_once', 'debit_request', 'consume_once',
            'accept_message', 'accept_messages', 'accept_position', 'accept_positions', 'find_position', 'consume_batch',
            'run_once', 'run_sql_once', 'reserve_request', 'complete_request', 'refuse_request', 'abandon_request', 'current_request',
            'begin_attempt', 'renew_attempt', 'checkpoint_attempt', 'complete_attempt', 'refuse_attempt', 'mark_attempt_unknown',
            'release_attempt', 'retry_attempt', 'idempotency_last_table_access', 'idempotency_latest_access']),
        (ARRAY['use', 'support', 'operate'], ARRAY['find_request']),
        (ARRAY['use', 'read', 'support', 'operate'], ARRAY['find_attempt']),
        (ARRAY['read', 'support', 'operate'], ARRAY[
            'idempotency_operations', 'idempotency_keys', 'idempotency_attention', 'idempotency_metrics', 'explain_request',
            -- The functions that these call.
            'idempotency_built_in_operations', 'idempotency_contract_defaults', 'idempotency_contract_settings',
            'idempotency_has_access', 'idempotency_before', 'idempotency_fate', 'idempotency_debit_state', 'idempotency_credit_state',
            'idempotency_acceptance_state', 'idempotency_sees_account', 'idempotency_counters', 'idempotency_next_statement',
            'idempotency_look', 'idempotency_read_distributed']),
        (ARRAY['operate'], ARRAY[
            'reconcile_attempt', 'claim_stale_attempts', 'forget_scope', 'forget_request',
            'purge_idempotency', 'purge_idempotency_batch', 'reset_purge_summaries', 'idempotency_purge_progress'])
           ) AS l (levels, names)
      JOIN @extschema@.idempotency_object() AS o ON o.name = ANY (l.names)
     CROSS JOIN LATERAL unnest(l.levels) AS a (access);
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_sync_privileges(role regrole) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- A regrole is dumped as a name, but a dropped role as its OID, which may be that of another role where the dump is
    -- restored.
    DELETE FROM @extschema@.idempotency_grant AS g
     WHERE NOT EXISTS (SELECT FROM pg_roles AS r WHERE r.oid = g.role::oid);
    -- A dropped role has no privileges any more, and the owner's privileges never change.
    SELECT @extschema@.idempotency_execute(array_agg(p.command))
      FROM (SELECT format(CASE WHEN bool_or(g.role IS NOT NULL) THEN 'GRANT %s TO %s'
                               ELSE 'REVOKE %s FROM %s' END, l.privilege, r.oid::regrole)
              FROM pg_roles AS r
             CROSS JOIN @extschema@.idempotency_privilege() AS l
              LEFT JOIN @extschema@.idempotency_grant AS g
                ON g.access = l.access
               AND g.role = idempotency_sync_privileges.role
             WHERE r.oid = idempotency_sync_privileges.role::oid
               AND r.rolname <> CURRENT_USER
             GROUP BY l.privilege, r.oid
             ORDER BY l.privilege) AS p (command);
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_sync_owner() RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET citus.enable_ddl_propagation = off
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('42501'::text, 'must be superuser to transfer extension "idempotency" to another owner'::text,
               'The new owner needs the grant option on the extension''s functions, which only their owner can give.'::text, NULL::text)
      FROM pg_roles AS r
     WHERE r.rolname = CURRENT_USER AND NOT r.rolsuper;
    SELECT @extschema@.idempotency_raise('01000'::text,
               format('extension "idempotency" is still owned by role %s, which can drop it with all its tables', e.extowner::regrole),
               format('REASSIGN OWNED BY %s TO %s changes its owner, and that of everything else that the role owns in this database.', e.extowner::regrole, c.relowner::regrole), NULL::text)
      FROM pg_extension AS e
      JOIN pg_class AS c ON c.oid = '@extschema@.idempotency_grant'::regclass
      JOIN pg_roles AS r ON r.oid = e.extowner
     WHERE e.extname = 'idempotency' AND e.extowner <> c.relowner AND NOT r.rolsuper;
    -- Serialized, since all grants update the same rows of the system catalog.
    SELECT @extschema@.idempotency_execute(ARRAY[format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::regclass)]);
    -- Revokes the grant option from previous owners, and all privileges that were granted with it.
    SELECT @extschema@.idempotency_execute(array_agg(DISTINCT format(
               'REVOKE %s FROM %s CASCADE', o.privilege, a.grantee::regrole)))
      FROM pg_class AS c
     CROSS JOIN @extschema@.idempotency_object() AS o
     CROSS JOIN LATERAL aclexplode(o.acl) AS a
     WHERE c.oid = '@extschema@.idempotency_grant'::regclass
       AND a.is_grantable
       AND a.grantee <> ALL (ARRAY[a.grantor, c.relowner]);
    SELECT @extschema@.idempotency_execute(array_agg(format(
               'REVOKE %s FROM PUBLIC', o.privilege)))
      FROM @extschema@.idempotency_object() AS o;
    SELECT @extschema@.idempotency_execute(array_agg(format(
               'GRANT %s TO %s WITH GRANT OPTION', o.privilege, c.relowner::regrole)))
      FROM pg_class AS c
     CROSS JOIN @extschema@.idempotency_object() AS o
     WHERE c.oid = '@extschema@.idempotency_grant'::regclass
       AND o.is_called;
    -- Grants again as the owner of the tables, who can then revoke.
    SELECT @extschema@.idempotency_sync_grants();
END;

CREATE FUNCTION @extschema@.idempotency_store_grant(role regrole, access text, scopes text[], scope_setting text) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Serialized, since all grants update the same rows of the system catalog.
    SELECT @extschema@.idempotency_execute(ARRAY[format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::regclass)]);
    DELETE FROM @extschema@.idempotency_grant AS g
     WHERE idempotency_store_grant.scopes IS NULL AND idempotency_store_grant.scope_setting IS NULL
       AND g.role = idempotency_store_grant.role
       AND (idempotency_store_grant.access IS NULL OR g.access = idempotency_store_grant.access);
    INSERT INTO @extschema@.idempotency_grant
    SELECT role, access, scopes, scope_setting WHERE scopes IS NOT NULL OR scope_setting IS NOT NULL
        ON CONFLICT (role, access) DO UPDATE SET scopes = EXCLUDED.scopes, scope_setting = EXCLUDED.scope_setting;
    SELECT @extschema@.idempotency_sync_privileges(role);
END;

CREATE OR REPLACE FUNCTION @extschema@.grant_idempotency(
    role regrole,
    access text,
    scopes text[] DEFAULT NULL,
    scope_setting text DEFAULT NULL
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM (SELECT v.problem, v.advice
              FROM (VALUES
        (1, NOT EXISTS (SELECT FROM pg_roles AS r
                         WHERE r.oid = grant_idempotency.role::oid),
            'role must be an existing role', 'Name the role that the application connects as.'),
        (2, access IS NULL OR access <> ALL (ARRAY['use', 'read', 'support', 'operate']),
            'access must be use, read, support or operate',
            'Specify "use" to call the functions, "read" to read the views, "support" to also see requests and responses, or "operate" to also reconcile and purge.'),
        (3, (scopes IS NULL) = (scope_setting IS NULL),
            'exactly one of scopes and scope_setting is required',
            'Pass scopes => ''{*}'' for a trusted application that authenticates its own callers.'),
        (4, array_ndims(scopes) > 1,
            'scopes must be a one-dimensional array', 'Pass scopes => ''{a,b}''.'),
        (5, cardinality(scopes) = 0
            OR (SELECT bool_or(s IS NULL OR s = '') FROM unnest(scopes) AS s),
            'scopes must not be empty or contain a null or empty scope', 'Pass scopes => ''{*}'' for every scope.'),
        (6, '*' = ANY (scopes) AND cardinality(scopes) > 1,
            'scopes must not contain both * and individual scopes', 'Pass either scopes => ''{*}'' or the scopes by name.'),
        (7, (SELECT bool_or(octet_length(s) > 255)
               FROM unnest(scopes) AS s),
            'a scope is too long: at most 255 bytes are allowed',
            'Use a shorter value, such as a UUID or a digest.'),
        (8, scope_setting !~ '^[A-Za-z_][A-Za-z0-9_$]*([.][A-Za-z_][A-Za-z0-9_$]*)+$'
            OR scope_setting ~~* 'idempotency.%',
            'scope_setting must be the name of a custom configuration parameter',
            'The name must contain a dot, as in app.tenant_id.')
                   ) AS v (n, is_so, problem, advice)
             WHERE v.is_so
             ORDER BY v.n
             LIMIT 1) AS p;
    SELECT @extschema@.idempotency_store_grant(role, access, scopes, scope_setting)
     WHERE NOT @extschema@.idempotency_propagate_grant(role, access, scopes, scope_setting);
END;

CREATE OR REPLACE FUNCTION @extschema@.revoke_idempotency(
    role regrole,
    access text DEFAULT NULL
) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text,
               CASE WHEN role IS NULL THEN 'role must not be null' ELSE 'access must be use, read, support or operate' END,
               'Pass an existing role and the access level to revoke. Omit access to revoke all levels.'::text, 'idempotency_invalid_argument'::text)
     WHERE role IS NULL OR access <> ALL (ARRAY['use', 'read', 'support', 'operate']);
    SELECT @extschema@.idempotency_store_grant(role, access, NULL::text[], NULL::text)
     WHERE NOT @extschema@.idempotency_propagate_grant(role, access, NULL::text[], NULL::text);
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_next_statement(
    kind text,
    scope text,
    operation text,
    request_key text
) RETURNS text
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT CASE
               -- Raises an error if it is run unchanged, since an operator has to find out the outcome.
               WHEN kind = 'unknown' THEN format(
                   'SELECT state FROM %s.reconcile_attempt(%L, %L, %L, verdict => ''completed, refused or retry'', response => ''the response as JSON, or NULL'', note => ''the evidence'', expected_token => ''the token in idempotency_keys, or NULL if it has none'');',
                   c.relnamespace::regnamespace, scope, operation, request_key)
               -- Only the worker that will perform the attempt should take it over.
               WHEN kind = 'stale' THEN format(
                   'SELECT * FROM %s.find_attempt(%L, %L, %L);',
                   c.relnamespace::regnamespace, scope, operation, request_key)
               WHEN kind = 'purge' THEN format(
                   'CALL %s.purge_idempotency();', c.relnamespace::regnamespace)
           END
      FROM pg_class AS c
     WHERE c.oid = '@extschema@.idempotency_record'::regclass;
END;

CREATE OR REPLACE VIEW @extschema@.idempotency_estimate WITH (security_barrier) AS
    WITH sample (relation, operation, state, completed_at, writer, size) AS (
        (SELECT '@extschema@.idempotency_record'::regclass, s.operation, s.state, s.completed_at, s.xmin,
                100 + COALESCE(pg_column_size(s.request), 0) + COALESCE(pg_column_size(s.response), 0)
           FROM @extschema@.idempotency_record AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.idempotency_record')))) REPEATABLE (1) LIMIT 200000)
        UNION ALL
        (SELECT '@extschema@.request_result'::regclass, s.operation, @extschema@.idempotency_debit_state(s.request, s.response), s.created_at, s.xmin, 1
           FROM @extschema@.request_result AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.request_result')))) REPEATABLE (1) LIMIT 200000)
        UNION ALL
        (SELECT '@extschema@.processed_message'::regclass, 'consume:v1'::text COLLATE "C", @extschema@.idempotency_credit_state(s.amount), s.processed_at, s.xmin, 1
           FROM @extschema@.processed_message AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.processed_message')))) REPEATABLE (1) LIMIT 200000)
        UNION ALL
        (SELECT '@extschema@.accepted_message'::regclass, 'accept:v1'::text COLLATE "C", @extschema@.idempotency_acceptance_state(s.message, s.comparison), s.accepted_at, s.xmin, 1
           FROM @extschema@.accepted_message AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.accepted_message')))) REPEATABLE (1) LIMIT 200000)
    ), expiry AS MATERIALIZED (
        SELECT c.operation, @extschema@.idempotency_before(c.retention, '0'::interval) AS expired_before,
               @extschema@.idempotency_before(c.retention, c.tombstone_retention) AS forgotten_before
          FROM @extschema@.operation_contract AS c
         WHERE c.retention IS NOT NULL
    )
    SELECT g.operation,
           round(g.records * w.weight)::int8 AS records,
           round(d.records * w.weight)::int8 AS expired_records,
           clock_timestamp() - make_interval(secs => date_part('epoch', d.overdue)) AS expired_since,
           (pg_total_relation_size(g.relation)::numeric * g.size / sum(g.size) OVER (PARTITION BY g.relation))::int8 AS size_bytes
      FROM unnest(ARRAY(
               SELECT ROW(s.relation, s.operation, count(*), sum(s.size),
                          array_agg(s.state) FILTER (WHERE s.completed_at < e.expired_before),
                          array_agg(s.completed_at) FILTER (WHERE s.completed_at < e.expired_before),
                          array_agg(s.writer) FILTER (WHERE s.completed_at < e.expired_before))
                 FROM sample AS s LEFT JOIN expiry AS e ON e.operation = s.operation
                GROUP BY s.relation, s.operation))
           AS g (relation regclass, operation text COLLATE "C", records int8, size int8, states text[], times timestamptz[], writers xid[])
      LEFT JOIN expiry AS e ON e.operation = g.operation
     CROSS JOIN GREATEST(1, pg_relation_size(g.relation) / 8388608.0) AS w (weight)
     CROSS JOIN LATERAL (
           SELECT count(*), max(CASE WHEN NOT isfinite(f.completed_at) THEN clock_timestamp() - e.expired_before
                                     WHEN f.state = 'gone' THEN e.forgotten_before - f.completed_at
                                     ELSE e.expired_before - f.completed_at END)
             -- Like a purge, which retains the records of late transactions for longer. A tombstone has a new xmin.
             FROM (SELECT r.state, CASE WHEN r.state = 'gone' THEN r.completed_at ELSE GREATEST(r.completed_at,
                              -- On a standby, the primary's setting applies.
                              CASE WHEN (SELECT current_setting('track_commit_timestamp')::bool AND NOT pg_is_in_recovery())
                                   THEN pg_xact_commit_timestamp(r.writer) END,
                              CASE WHEN EXISTS (SELECT FROM @extschema@.idempotency_late_transaction)
                                   THEN (SELECT max(COALESCE(l.seen_at, 'infinity')) FROM @extschema@.idempotency_late_transaction AS l
                                          WHERE l.transaction_id = r.writer
                                             OR l.last_transaction_id IS NOT NULL
                                                AND int8range(l.transaction_id::text::int8, l.last_transaction_id::text::int8, '[]')
                                                    @> r.writer::text::int8) END) END
                     FROM unnest(g.states, g.times, g.writers) AS r (state, completed_at, writer)
                   OFFSET 0) AS f (state, completed_at)
            WHERE @extschema@.idempotency_fate(f.state, f.completed_at, e.expired_before, e.forgotten_before) IS NOT NULL
           ) AS d (records, overdue);

CREATE VIEW @extschema@.idempotency_unfinished_attempt AS
    SELECT r.scope, r.operation, r.request_key, r.state, r.attempt, r.recovery_point, r.lease_until = '-infinity' AS released,
           CASE WHEN r.lease_until <> '-infinity' THEN r.lease_until
                -- A released attempt is unsettled unless every owner since the last reconciliation called release_attempt().
                -- Owners are also counted by attempt number, so that a truncated history does not settle it.
                ELSE (SELECT COALESCE(max(h.happened_at), r.created_at)
                        FROM (SELECT h.event, h.attempt, h.happened_at,
                                     COALESCE(max(h.attempt) FILTER (WHERE h.event = 'reconciled_retry' AND h.attempt <= r.attempt)
                                              OVER (PARTITION BY h.scope), 0) AS reconciled
                                FROM @extschema@.idempotency_attempt_history AS h
                               WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key) AS h
                      HAVING r.state = 'unknown'
                          OR count(*) FILTER (WHERE h.event = 'released' AND h.attempt > h.reconciled)
                             < GREATEST(r.attempt - COALESCE(max(h.reconciled), 0),
                                        count(*) FILTER (WHERE h.event = ANY (ARRAY['begun', 'taken_over']) AND h.attempt > h.reconciled)))
           END AS unsettled_from,
           (SELECT concat('role ', h.role, ', application ' || NULLIF(h.application_name, ''))
              FROM @extschema@.idempotency_attempt_history AS h
             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
               AND h.attempt = r.attempt AND h.event = ANY (ARRAY['begun', 'taken_over'])
             ORDER BY h.happened_at DESC LIMIT 1) AS owner
      FROM @extschema@.idempotency_record AS r
     -- Finished records have no lease. The range makes the planner choose the partial index even without statistics.
     WHERE r.lease_until IS NOT NULL AND r.lease_until >= '-infinity' AND r.lease_until <= 'infinity'
       AND r.state = ANY (ARRAY['pending', 'unknown']);

CREATE OR REPLACE VIEW @extschema@.idempotency_attention WITH (security_barrier) AS
    SELECT a.kind, r.scope, r.operation, r.request_key, r.unsettled_from AS since,
           concat(
               format(
                   CASE WHEN a.kind = 'unknown' THEN 'The outcome of attempt %s is unknown, and retries are rejected.'
                        WHEN r.released THEN 'Attempt %s was released for a retry, and the provider may already have been called.'
                        ELSE 'The lease of attempt %s has expired: its owner may have failed before or after it called the provider.' END,
                   r.attempt),
               ' Its last checkpoint was ' || quote_literal(r.recovery_point) || '.',
               ' Its owner was ' || r.owner || '.',
               CASE WHEN a.kind = 'unknown' THEN ' Ask the provider for the outcome, with the provider_key that idempotency_keys shows, and record it.'
                    ELSE ' Check that a worker is calling claim_stale_attempts().' END
           ) AS situation,
           @extschema@.idempotency_next_statement(a.kind, r.scope, r.operation, r.request_key) AS next_statement
      FROM @extschema@.idempotency_unfinished_attempt AS r
     CROSS JOIN LATERAL (SELECT CASE WHEN r.state = 'unknown' THEN 'unknown' ELSE 'stale' END) AS a (kind)
     WHERE (r.state = 'unknown' OR r.unsettled_from <= clock_timestamp())
       AND ((SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
            OR @extschema@.idempotency_has_access('read'::text, r.scope))
    UNION ALL
    SELECT 'prepared', NULL, NULL, NULL, p.prepared,
           format('Prepared transaction %L of role %I has written records, and calls with their keys wait for it. Ask its transaction manager whether to commit it or roll it back.',
                  p.gid, p.owner),
           -- Raises an error if it is run unchanged.
           format('COMMIT or ROLLBACK PREPARED %L;', p.gid)
      FROM pg_prepared_xacts AS p
     WHERE p.database = current_database()
       AND EXISTS (SELECT FROM pg_locks AS t
                     JOIN pg_locks AS l ON l.virtualtransaction = t.virtualtransaction
                    WHERE t.transactionid = p.transaction AND t.granted
                      AND l.pid IS NULL
                      AND l.mode = 'RowExclusiveLock'
                      AND l.relation = ANY (ARRAY[
                              '@extschema@.idempotency_record'::regclass, '@extschema@.request_result'::regclass,
                              '@extschema@.processed_message'::regclass, '@extschema@.accepted_message'::regclass,
                              '@extschema@.accepted_position'::regclass]::oid[]))
       AND (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
    UNION ALL
    SELECT 'purge', NULL, e.operation, NULL, e.expired_since,
           format('About %s records have expired and are not purged.', e.expired_records),
           @extschema@.idempotency_next_statement('purge'::text, NULL::text, NULL::text, NULL::text)
      FROM @extschema@.idempotency_estimate AS e
     WHERE e.expired_records > 0
       AND (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text));

CREATE OR REPLACE VIEW @extschema@.idempotency_metrics WITH (security_barrier) AS
    WITH counter AS (
        SELECT * FROM @extschema@.idempotency_counters()
    ), absence AS (
        SELECT (SELECT c.not_counted_because FROM counter AS c WHERE c.operation IS NULL) AS reason
    ), estimate AS (
        SELECT * FROM @extschema@.idempotency_estimate
    ), attempt AS (
        SELECT r.operation,
               count(*) FILTER (WHERE r.state = 'pending' AND r.unsettled_from > clock_timestamp()) AS running,
               count(*) FILTER (WHERE r.state = 'pending' AND r.unsettled_from <= clock_timestamp()) AS stale,
               count(*) FILTER (WHERE r.state = 'unknown') AS unknown,
               min(r.unsettled_from) FILTER (WHERE r.state = 'unknown' OR r.unsettled_from <= clock_timestamp()) AS unsettled_since
          FROM (SELECT u.operation, u.state, u.unsettled_from FROM @extschema@.idempotency_unfinished_attempt AS u OFFSET 0) AS r
         GROUP BY r.operation
    )
    SELECT o.operation,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.executed, 0) END AS executed_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.replayed, 0) END AS replayed_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.refused, 0) END AS refused_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.mismatched, 0) END AS mismatched_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.gone, 0) END AS gone_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.waited, 0) END AS waited_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.in_progress, 0) END AS in_progress_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.oldest_replay, 0) / 1e6::float8 END AS replay_age_seconds,
           date_part('epoch', k.retention) AS retention_seconds,
           COALESCE(a.running, 0) AS running_attempts,
           COALESCE(a.stale, 0) AS stale_attempts,
           COALESCE(a.unknown, 0) AS unknown_attempts,
           COALESCE(date_part('epoch', clock_timestamp() - a.unsettled_since), 0) AS unsettled_age_seconds,
           COALESCE(e.records, 0) AS records,
           COALESCE(e.expired_records, 0) AS expired_records,
           COALESCE(date_part('epoch', clock_timestamp() - e.expired_since), 0) AS expired_age_seconds,
           COALESCE(e.size_bytes, 0) AS size_bytes,
           c.counted_since,
           b.reason AS not_counted_because,
           clock_timestamp() AS scraped_at,
           -- idempotency_counters() returns this number in the column that has the reason in its row without operation.
           CASE WHEN b.reason IS NULL THEN COALESCE(c.not_counted_because::int8, 0) END AS without_key
      FROM (SELECT c.operation COLLATE "C" FROM counter AS c WHERE c.operation IS NOT NULL
            UNION SELECT k.operation FROM @extschema@.operation_contract AS k
            -- The sample can miss an operation that has few records.
            UNION SELECT a.operation FROM attempt AS a
            UNION SELECT e.operation FROM estimate AS e) AS o (operation)
     CROSS JOIN absence AS b
      LEFT JOIN counter AS c ON c.operation = o.operation
      LEFT JOIN attempt AS a ON a.operation = o.operation
      LEFT JOIN estimate AS e ON e.operation = o.operation
      LEFT JOIN @extschema@.operation_contract AS k ON k.operation = o.operation
     WHERE (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text));

CREATE OR REPLACE FUNCTION @extschema@.explain_request(
    scope text,
    operation text,
    request_key text
) RETURNS SETOF text
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 3
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT t.line
      FROM @extschema@.idempotency_look(scope, operation, request_key) AS l
      -- The session or prepared transaction that holds the key.
      LEFT JOIN LATERAL (
               SELECT k.pid, p.gid,
                      (SELECT count(*) FROM pg_locks AS w
                        WHERE w.locktype = 'transactionid' AND NOT w.granted
                          AND w.transactionid = k.transactionid) AS waiting
                 FROM pg_locks AS k
                 LEFT JOIN pg_prepared_xacts AS p ON k.pid IS NULL
                  AND EXISTS (SELECT FROM pg_locks AS t
                               WHERE t.virtualtransaction = k.virtualtransaction
                                 AND t.transactionid = p.transaction AND t.pid IS NULL)
                WHERE k.locktype = 'transactionid' AND k.granted
                  AND k.transactionid::text = l.holder::text
                LIMIT 1) AS h ON true
      -- The root of the chain of sessions that block it. A prepared transaction has the pid 0 there.
      LEFT JOIN LATERAL (
               WITH RECURSIVE blocker (pid) AS (
                   SELECT h.pid
                    UNION
                   SELECT n.pid FROM blocker AS b CROSS JOIN LATERAL unnest(pg_blocking_pids(b.pid)) AS n (pid)
               )
               SELECT CASE WHEN b.pid <> 0 THEN b.pid END AS pid,
                      CASE WHEN b.pid = 0
                           THEN (SELECT p.gid
                                   FROM blocker AS o
                                   JOIN pg_locks AS w ON w.pid = o.pid AND NOT w.granted
                                   JOIN pg_locks AS g ON g.pid IS NULL AND g.granted
                                    AND ROW(g.locktype, g.database, g.relation, g.page, g.tuple, g.transactionid, g.classid, g.objid, g.objsubid)::text =
                                        ROW(w.locktype, w.database, w.relation, w.page, w.tuple, w.transactionid, w.classid, w.objid, w.objsubid)::text
                                   JOIN pg_locks AS t ON t.virtualtransaction = g.virtualtransaction AND t.pid IS NULL
                                   JOIN pg_prepared_xacts AS p ON p.transaction = t.transactionid
                                  LIMIT 1) END AS gid
                 FROM blocker AS b
                WHERE b.pid <> h.pid AND cardinality(pg_blocking_pids(b.pid)) = 0
                ORDER BY b.pid
                LIMIT 1) AS b ON h.pid IS NOT NULL
     CROSS JOIN LATERAL (
               SELECT max(d.who) FILTER (WHERE v.is_holder) AS holder, max(d.who) FILTER (WHERE NOT v.is_holder) AS blocker
                 FROM (VALUES (true, h.pid, h.gid), (false, b.pid, b.gid)) AS v (is_holder, pid, gid)
                 LEFT JOIN pg_stat_activity AS a ON a.pid = v.pid
                 LEFT JOIN pg_prepared_xacts AS p ON p.gid = v.gid
                CROSS JOIN LATERAL (SELECT CASE WHEN v.pid IS NOT NULL
                      THEN format('Session %s (%s)', v.pid,
                               concat_ws(', ', 'role ' || a.usename,
                                   'application ' || CASE WHEN a.application_name <> '' THEN a.application_name END,
                                   a.state || ' for ' ||
                                       date_trunc('second', clock_timestamp() - a.state_change)::text,
                                   'wait event ' || a.wait_event))
                      WHEN v.gid IS NOT NULL THEN format('Prepared transaction %L (role %s)', v.gid, p.owner) END) AS d (who)) AS s
     CROSS JOIN LATERAL (SELECT l.state = 'pending' AND l.lease_until <= clock_timestamp() AND l.lease_until <> '-infinity') AS u (is_stale)
     CROSS JOIN LATERAL (VALUES
        (1, l.state IS NULL AND l.holder IS NULL,
            'There is no record: the key is new, its record was purged without a tombstone, or the transaction that used it was rolled back. A call with it is performed.'),
        (1, l.state IS NULL AND l.holder IS NULL AND pg_is_in_recovery(),
            'This server is a standby: recent transactions of its primary may not be replicated yet.'),
        (1, l.state = 'completed',
            format(CASE WHEN operation = ANY (ARRAY['consume:v1', 'accept:v1'])
                        THEN 'Applied at %s%s. A redelivery changes nothing, %s.'
                        ELSE 'Completed at %s%s. Retries get the stored response, %s.' END, l.completed_at,
                ', with status ' || l.http_status::text,
                COALESCE('at least until ' || l.expires_at::text, 'indefinitely'))),
        (1, l.state = 'refused',
            format('Refused at %s, with status %s%s. Retries get the same refusal, %s.', l.completed_at, l.http_status,
                ' and SQLSTATE ' || l.sqlstate,
                COALESCE('at least until ' || l.expires_at::text, 'indefinitely'))),
        (1, l.state = 'abandoned',
            format('Abandoned at %s by abandon_request(): nothing was performed, and calls with the key are rejected.', COALESCE(l.completed_at, l.created_at))),
        (1, l.state = 'gone',
            'Only a tombstone is left, because the record was purged or erased: whether the request was performed or abandoned is no longer known. A retry is rejected.'),
        (1, l.state = 'pending' AND l.attempt IS NULL,
            'The current transaction has reserved the key and not finished the request. If it has not, the record was modified outside the extension: see verify_idempotency().'),
        (1, l.state = 'pending' AND l.attempt IS NOT NULL AND l.lease_until IS NULL,
            format('Attempt %s has no lease, and cannot be continued. The record was modified outside the extension: see verify_idempotency().', l.attempt)),
        (1, l.state = 'pending' AND l.lease_until > clock_timestamp(),
            format('Attempt %s is in progress: its lease expires at %s. Until then other callers have to wait.', l.attempt, l.lease_until)),
        -- Reading the view here would lock all record tables.
        (1, l.state = 'pending' AND l.lease_until = '-infinity',
            format('Attempt %s was released. If idempotency_attention lists it, the provider may already have been called, and it is treated like an expired lease. Otherwise the next caller takes it over.', l.attempt)),
        (1, u.is_stale,
            format('The lease of attempt %s expired at %s. %s', l.attempt, l.lease_until,
                CASE WHEN l.repeatable THEN 'The operation is repeatable: the next caller takes it over, unless repeatable_for has passed.'
                     ELSE 'The operation is not repeatable: the next call sets its state to unknown.' END)),
        (1, l.state = 'unknown',
            format('The outcome of attempt %s is unknown: the provider may have been called. Retries are rejected until it is reconciled.', l.attempt)),
        (2, l.state = 'unknown',
            concat('Next: ', @extschema@.idempotency_next_statement('unknown'::text, scope, operation, request_key))),
        (2, u.is_stale,
            concat('Next: ', @extschema@.idempotency_next_statement('stale'::text, scope, operation, request_key))),
        (3, s.holder IS NOT NULL,
            CASE WHEN l.state IS NULL
                 THEN format('%s holds the key%s, and has not committed. Calls with the key wait for it%s.', s.holder,
                          ' since ' || l.held_since::text,
                          CASE WHEN h.waiting > 0 THEN format(': %s now', h.waiting) END)
                 ELSE format('%s is changing or deleting this record, and has not committed.', s.holder) END),
        (3, l.holder < 0,
            format('A transaction on Citus node %s holds the key and has not committed. Call explain_request() on that node to identify it.', -l.holder)),
        (3, l.holder > 0 AND s.holder IS NULL,
            CASE WHEN pg_is_in_recovery() THEN 'A transaction of the primary holds the key, and has not committed.'
                 ELSE 'The transaction that held the key has just ended: call explain_request() again.' END),
        (4, s.blocker IS NOT NULL,
            format('That session is itself blocked. The root blocker is: %s.', s.blocker)),
        (5, COALESCE(b.pid, h.pid) IS NOT NULL AND b.gid IS NULL,
            format('To end that session and roll back its transaction: SELECT pg_terminate_backend(%s);', COALESCE(b.pid, h.pid))),
        (5, COALESCE(b.gid, h.gid) IS NOT NULL,
            format('Next, unless its transaction manager is going to commit it: ROLLBACK PREPARED %L;', COALESCE(b.gid, h.gid)))
           ) AS t (n, is_so, line)
     WHERE t.is_so
     ORDER BY t.n;
END;

CREATE FUNCTION @extschema@.idempotency_table_sizes(records regclass, OUT heap_bytes int8, OUT total_bytes int8) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
        SELECT citus_relation_size(records), citus_total_relation_size(records) INTO heap_bytes, total_bytes
          FROM pg_catalog.pg_dist_partition AS p WHERE p.logicalrelid = records;
    END IF;
    IF NOT FOUND THEN
        SELECT pg_relation_size(records), pg_total_relation_size(records) INTO heap_bytes, total_bytes;
    END IF;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_query_shards(records regclass, query text) RETURNS SETOF int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE ROWS 32
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    shard record;
BEGIN
    IF to_regclass('pg_catalog.pg_dist_partition') IS NOT NULL THEN
        -- One shard at a time: in parallel, each would need a connection.
        FOR shard IN SELECT s.* FROM pg_catalog.pg_dist_partition AS p, run_command_on_placements(p.logicalrelid, query, parallel => false) AS s
                      WHERE p.logicalrelid = records LOOP
            IF NOT shard.success THEN
                RAISE EXCEPTION USING ERRCODE = '58000', DETAIL = shard.result,
                    MESSAGE = format('could not read shard %s of table %s on node %s:%s', shard.shardid, records, shard.nodename, shard.nodeport);
            END IF;
            RETURN QUERY SELECT shard.result::int8;
        END LOOP;
    END IF;
    IF NOT FOUND THEN
        RETURN QUERY EXECUTE format(query, records);
    END IF;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_visible_since(writer xid) RETURNS timestamptz
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT GREATEST(max(COALESCE(l.seen_at, 'infinity')),
                    CASE WHEN current_setting('track_commit_timestamp')::bool AND NOT pg_is_in_recovery() THEN pg_xact_commit_timestamp(writer) END)
      FROM (SELECT transaction_id, last_transaction_id, seen_at FROM @extschema@.idempotency_late_transaction) AS l
     WHERE l.transaction_id = writer
        OR l.last_transaction_id IS NOT NULL
           AND int8range(l.transaction_id::text::int8, l.last_transaction_id::text::int8, '[]') @> writer::text::int8;
END;

CREATE FUNCTION @extschema@.idempotency_shard_expressions(records regclass, operations text[]) RETURNS TABLE (
    built_in text,
    time_column text,
    mark_gone text,
    has_retention bool,
    cutoff text,
    retained_from text,
    stored_fate text,
    fate text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 1
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
BEGIN ATOMIC
    SELECT t.built_in, t.completed_at, t.mark_gone, e.has_retention,
           format('CASE WHEN %s = ''gone'' THEN %s ELSE %s END', record_state, e.forgotten, e.expired), retained_from,
           format('%s.idempotency_fate(%s, r.%I, %s, %s)', schema, record_state, t.completed_at, e.expired, e.forgotten),
           format('%s.idempotency_fate(%s, %s, %s, %s)', schema, record_state, retained_from, e.expired, e.forgotten)
      FROM pg_class AS c
      JOIN @extschema@.idempotency_record_tables() AS t ON t.table_name = c.relname
     CROSS JOIN concat(c.relnamespace::regnamespace) AS schema
     CROSS JOIN replace(t.state, '{schema}', schema) AS record_state
     CROSS JOIN LATERAL (
           SELECT count(*) > 0,
                  COALESCE('CASE' || string_agg(format(' WHEN %s THEN %L::timestamptz', test, x.expired_before), '') || ' END', 'NULL::timestamptz'),
                  COALESCE('CASE' || string_agg(format(' WHEN %s THEN %L::timestamptz', test, x.forgotten_before), '') || ' END', 'NULL::timestamptz')
             FROM @extschema@.idempotency_expiry() AS x, replace(t.is_of_operation, 't.operation', quote_literal(x.operation)) AS test
            WHERE COALESCE(x.operation = t.built_in, x.operation <> ALL (SELECT @extschema@.idempotency_built_in_operations()))
              AND (operations IS NULL OR x.operation = ANY (operations))) AS e (has_retention, expired, forgotten)
     CROSS JOIN format('GREATEST(r.%1$I, CASE WHEN r.%1$I < %2$s AND %3$s <> ''gone'' THEN %4$s.idempotency_visible_since(r.xmin) END)',
                       t.completed_at, e.expired, record_state, schema) AS retained_from
     WHERE c.oid = COALESCE(pg_partition_root(records), records);
END;

CREATE FUNCTION @extschema@.idempotency_begin_shard_round(records regclass) RETURNS int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Each node records its own late transactions.
    SELECT @extschema@.idempotency_execute(ARRAY[format('SELECT run_command_on_all_nodes(%L)',
               format('SELECT %s', '@extschema@.idempotency_compact_late_transactions()'::regprocedure))]);
    SELECT max(bytes) / current_setting('block_size')::int8
      FROM @extschema@.idempotency_query_shards(records, 'SELECT pg_catalog.pg_relation_size(%L)'::text) AS bytes;
END;

CREATE FUNCTION @extschema@.idempotency_purge_shards(
    records regclass,
    start_block int8,
    end_block int8,
    max_rows int4,
    INOUT unavailable int4,
    OUT purged int8
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- A table without a distribution column has one shard, so any column serves.
    shard_key CONSTANT text := COALESCE(
        (SELECT column_to_column_name(p.logicalrelid, p.partkey) FROM pg_catalog.pg_dist_partition AS p WHERE p.logicalrelid = records),
        (SELECT a.attname FROM pg_attribute AS a WHERE a.attrelid = records AND a.attnum = 1));
    wanted CONSTANT int8 := max_rows::int8 + unavailable;
    listed int8 := 0;
    operations text[];
    sql record;
    shard record;
    locked record;
    target text;
    changed int8;
    tombstones tid[];
BEGIN
    -- The lock keeps a retention from being extended until this batch commits.
    EXECUTE format('SELECT array_agg(c.operation) FROM (SELECT operation FROM %s.operation_contract WHERE retention IS NOT NULL FOR SHARE SKIP LOCKED) AS c', schema)
       INTO operations;
    EXECUTE format('SELECT * FROM %s.idempotency_shard_expressions($1, $2)', schema)
       INTO sql USING records, COALESCE(operations, '{}');
    IF NOT sql.has_retention THEN
        RETURN;
    END IF;
    purged := 0;
    FOR shard IN EXECUTE format($$
        WITH due AS MATERIALIZED (
            SELECT r.%2$I AS key, r.ctid AS item FROM %1$s AS r WHERE r.ctid >= '(%3$s,0)' AND r.ctid < '(%4$s,0)' AND %5$s IS NOT NULL LIMIT %6$s)
        SELECT array_agg(DISTINCT key)::text AS keys, array_agg(item) AS items FROM due GROUP BY get_shard_id_for_distribution_column(%1$L, key)
        $$, records, shard_key, start_block, end_block,
        -- Looking up late commits is slow, so the list ignores them until a batch finds records that it cannot purge.
        CASE WHEN unavailable = 0 THEN sql.stored_fate ELSE sql.fate END, wanted)
    LOOP
        listed := listed + cardinality(shard.items);
        EXECUTE format($$
            SELECT array_agg(item) AS items, array_agg(retained_from) AS times,
                   array_agg(item) FILTER (WHERE fate = 'deleted') AS deleted, array_agg(item) FILTER (WHERE fate = 'gone') AS gone
              FROM (SELECT r.ctid AS item, %5$s AS fate, %6$s AS retained_from FROM %1$s AS r
                     WHERE r.%2$I = ANY (%3$L) AND r.ctid = ANY (%4$L) AND %5$s IS NOT NULL LIMIT %7$s FOR UPDATE SKIP LOCKED) AS l
            $$, records, shard_key, shard.keys, shard.items, sql.fate, sql.retained_from, max_rows - purged) INTO locked;
        -- Each statement checks the fate again: if the shard is moved in between, a ctid identifies a different row.
        target := format('r.%I = ANY (%L) AND %s', shard_key, shard.keys, sql.stored_fate);
        IF sql.built_in IS NULL AND locked.items IS NOT NULL THEN
            EXECUTE format($$
                DELETE FROM %s.idempotency_attempt_history AS h USING %s AS r
                 WHERE %s IS NOT NULL AND r.ctid = ANY (%L) AND h.scope = ANY (%L)
                   AND h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                $$, schema, records, target, locked.items, shard.keys);
        END IF;
        IF locked.deleted IS NOT NULL THEN
            EXECUTE format($$DELETE FROM %s AS r WHERE %s = 'deleted' AND r.ctid = ANY (%L)$$, records, target, locked.deleted);
            GET DIAGNOSTICS changed = ROW_COUNT;
            purged := purged + changed;
        END IF;
        IF locked.gone IS NOT NULL THEN
            EXECUTE format($$
                WITH marked AS (
                    UPDATE %1$s AS r SET %2$s, %3$I = GREATEST(r.%3$I, (%4$L::timestamptz[])[array_position(%5$L::tid[], r.ctid)])
                     WHERE %6$s IS NOT NULL AND r.ctid = ANY (%7$L) RETURNING r.ctid AS item)
                SELECT count(*), array_agg(item) FROM marked
                $$, records, sql.mark_gone, sql.time_column, locked.times, locked.items, target, locked.gone) INTO changed, tombstones;
            EXECUTE format('SELECT %s.idempotency_drop_summaries($1, $2)', schema) USING records, tombstones;
            purged := purged + changed;
        END IF;
        IF purged = max_rows THEN
            RETURN;
        END IF;
    END LOOP;
    -- Locked rows will be listed again, so the next batch lists that many more.
    unavailable := CASE WHEN listed = wanted THEN listed - purged END;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_read_distributed(source text) RETURNS SETOF record
LANGUAGE c VOLATILE PARALLEL UNSAFE
SET DateStyle = ISO
AS 'MODULE_PATHNAME', 'idempotency_read_distributed_0_3';

CREATE FUNCTION @extschema@.idempotency_distributed_queries(
    source text,
    read_scopes text[],
    support_scopes text[],
    operate_scopes text[],
    shows_accounts bool
) RETURNS SETOF text
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 4
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    WITH caller (schema, reads, supports, operates) AS (
        SELECT e.extnamespace::regnamespace,
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(read_scopes, '')) || ')', 'true'),
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(support_scopes, '')) || ')', 'true'),
               COALESCE('k.scope = ANY (' || quote_literal(array_remove(operate_scopes, '')) || ')', 'true')
          FROM pg_extension AS e WHERE e.extname = 'idempotency'
    )
    SELECT format('TABLE %s.operation_contract', c.schema) FROM caller AS c WHERE source = 'operation_contract'
    UNION ALL
    SELECT format('SELECT * FROM %s.idempotency_unfinished_attempt AS k WHERE %s', c.schema, c.reads)
      FROM caller AS c WHERE source = 'idempotency_unfinished_attempt'
    UNION ALL
    -- One query per table: Citus would copy a union of tables that are not colocated into a file of limited size.
    SELECT format($$
               SELECT k.scope, k.operation, k.request_key, k.state, k.created_at, k.completed_at,
                      CASE WHEN k.state IN ('completed', 'refused') AND date_part('epoch', c.retention) < 9.2e12
                           THEN k.completed_at + make_interval(secs => date_part('epoch', c.retention)) END,
                      k.http_status, k.sqlstate, k.attempt, k.lease_until, k.recovery_point,
                      CASE WHEN %3$s THEN k.request END, CASE WHEN %3$s THEN k.response END, CASE WHEN %3$s THEN k.message END,
                      CASE WHEN %3$s THEN k.detail END, CASE WHEN %3$s THEN k.hint END, CASE WHEN %4$s THEN k.token END,
                      CASE WHEN %3$s THEN k.recovery_data END, CASE WHEN %3$s THEN k.provider_key END
                 FROM (SELECT %5$s, %6$s FROM %1$s.%7$I AS r)
                      AS k (scope, operation, request_key, state, created_at, completed_at, http_status, request, response,
                            sqlstate, attempt, lease_until, recovery_point, message, detail, hint, token, recovery_data, provider_key)
                 LEFT JOIN %1$s.operation_contract AS c ON c.operation = k.operation
                WHERE %2$s
               $$, c.schema, c.reads, c.supports, c.operates, format(v.columns, replace(t.state, '{schema}', c.schema::text)),
               CASE WHEN t.built_in IS NULL
                    THEN 'sqlstate, attempt, lease_until, recovery_point, message, detail, hint, token, recovery_data, provider_key'
                    ELSE 'NULL, NULL::int4, NULL::timestamptz, NULL, NULL, NULL, NULL, NULL::uuid, NULL::jsonb, NULL' END, t.table_name)
      FROM caller AS c, @extschema@.idempotency_record_tables() AS t
      JOIN (VALUES
            ('idempotency_record', true, 'scope, operation, request_key, state, created_at, completed_at, http_status, request, response'),
            ('request_result', shows_accounts,
             $$account_id::text, 'debit:v1', request_key, %1$s, created_at, CASE WHEN %1$s <> 'pending' THEN created_at END,
               CASE WHEN %1$s = 'completed' THEN 200 END, CASE WHEN %1$s IN ('pending', 'completed') THEN request END,
               CASE WHEN %1$s = 'completed' THEN response END$$),
            ('processed_message', shows_accounts,
             $$subscriber, 'consume:v1', message_id::text, %1$s, processed_at, processed_at, NULL::int4,
               jsonb_build_object('account_id', account_id, 'amount', amount, 'message', message), NULL::jsonb$$),
            ('accepted_message', true,
             $$subscriber, 'accept:v1', message_id, %1$s, accepted_at, accepted_at, NULL::int4,
               CASE WHEN %1$s = 'completed' THEN message END, NULL::jsonb$$)
           ) AS v (table_name, is_shown, columns) ON v.table_name = t.table_name
     WHERE source = 'idempotency_keys' AND v.is_shown
    UNION ALL
    SELECT format($$
               WITH sample (operation, records, expired, overdue, size) AS MATERIALIZED (
                   SELECT %2$s::text, count(*), count(%3$s),
                          max(CASE WHEN %3$s IS NULL THEN NULL WHEN isfinite(%5$s) THEN date_part('epoch', %4$s - %5$s) ELSE 0 END), sum(%6$s)
                     FROM %1$s AS r TABLESAMPLE system (%9$s) REPEATABLE (1) GROUP BY 1)
               SELECT operation, (records * %7$s)::int8, (expired * %7$s)::int8, clock_timestamp() - make_interval(secs => overdue),
                      (%8$s::numeric * size / sum(size) OVER ())::int8
                 FROM sample
               $$, records, COALESCE(quote_literal(t.built_in), 'r.operation'), e.fate, e.cutoff, e.retained_from,
               CASE WHEN t.built_in IS NULL THEN '100 + COALESCE(pg_column_size(r.request), 0) + COALESCE(pg_column_size(r.response), 0)' ELSE '1' END,
               weight, s.total_bytes, 100 / weight)
      FROM caller AS c, @extschema@.idempotency_record_tables() AS t, to_regclass(format('%s.%I', c.schema, t.table_name)) AS records,
           @extschema@.idempotency_shard_expressions(records, NULL::text[]) AS e,
           @extschema@.idempotency_table_sizes(records) AS s, GREATEST(1, s.heap_bytes / 8388608.0) AS weight
     WHERE source = 'idempotency_estimate' AND read_scopes IS NULL;
END;

CREATE FUNCTION @extschema@.idempotency_distribute_views() RETURNS void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET quote_all_identifiers = off
AS $function$
DECLARE
    schema CONSTANT text := (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    target text;
    source text;
    query text;
BEGIN
    FOR target, source IN VALUES
        ('idempotency_keys', 'idempotency_keys'), ('idempotency_estimate', 'idempotency_estimate'),
        ('idempotency_attention', 'idempotency_unfinished_attempt'), ('idempotency_metrics', 'idempotency_unfinished_attempt'),
        ('idempotency_metrics', 'operation_contract'), ('idempotency_operations', 'operation_contract')
    LOOP
        SELECT format('SELECT * FROM %s.idempotency_read_distributed(%L::text) AS distributed (%s)', schema, source,
                      string_agg(format('%I %s%s', a.attname, a.atttypid::regtype, ' COLLATE ' || NULLIF(a.attcollation, 0)::regcollation), ', ' ORDER BY a.attnum))
          INTO query
          FROM pg_attribute AS a
         WHERE a.attrelid = format('%s.%I', schema, source)::regclass AND a.attnum > 0 AND NOT a.attisdropped;
        IF target <> source THEN
            -- The view keeps its definition, and only the relation in its FROM clauses is replaced.
            query := replace(pg_get_viewdef(format('%s.%I', schema, target)::regclass, true), format(' %s.%I ', schema, source), format(' (%s) ', query));
        END IF;
        EXECUTE format('CREATE OR REPLACE VIEW %s.%I WITH (security_barrier) AS %s', schema, target, query);
    END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_count_rows(
    records regclass,
    key text,
    conditions text[]
) RETURNS int8[]
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET enable_indexscan = off
SET enable_indexonlyscan = off
SET enable_bitmapscan = off
AS $function$
DECLARE
    counted pg_catalog.int8[];
    number pg_catalog.int8;
BEGIN
    -- One scan serves all conditions except those on a second table, which need a statement each to be planned as a join.
    EXECUTE pg_catalog.format('SELECT ARRAY[%1$s] FROM %2$s AS r',
                (SELECT pg_catalog.string_agg(pg_catalog.format('pg_catalog.count(*) FILTER (WHERE %s)',
                            CASE WHEN pg_catalog.starts_with(c.condition, 'NOT EXISTS') THEN 'false' ELSE c.condition END), ', ' ORDER BY c.n)
                   FROM pg_catalog.unnest(conditions) WITH ORDINALITY AS c (condition, n)), records)
       INTO counted;
    FOR i IN 1 .. pg_catalog.cardinality(conditions) LOOP
        CONTINUE WHEN NOT pg_catalog.starts_with(conditions[i], 'NOT EXISTS');
        EXECUTE pg_catalog.format('SELECT pg_catalog.count(*) FROM %s AS r WHERE %s', records, conditions[i]) INTO number;
        counted[i] := number;
    END LOOP;
    EXECUTE pg_catalog.format('SELECT pg_catalog.count(*) FROM (SELECT 1 FROM %s GROUP BY %s HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 1) AS k', records, key)
       INTO number;
    RETURN pg_catalog.array_append(counted, number);
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.verify_idempotency() RETURNS TABLE (
    table_name text,
    problem text,
    rows int8,
    next_statement text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 5
SET search_path = pg_catalog, pg_temp
-- The ctids of all rows are compared: a hash table of them would need much memory.
SET enable_hashagg = off
BEGIN ATOMIC
    WITH whole (records, key) AS (
        VALUES ('@extschema@.account'::regclass, 'account_id'),
               ('@extschema@.request_result'::regclass, 'account_id, operation, request_key'),
               ('@extschema@.processed_message'::regclass, 'subscriber, message_id'),
               ('@extschema@.accepted_message'::regclass, 'subscriber, message_id'),
               ('@extschema@.accepted_position'::regclass, 'subscriber, stream'),
               ('@extschema@.idempotency_record'::regclass, 'scope, operation, request_key'),
               ('@extschema@.idempotency_attempt_history'::regclass, 'scope, operation, request_key, entry_id'),
               ('@extschema@.operation_contract'::regclass, 'operation'),
               ('@extschema@.idempotency_grant'::regclass, 'role, access')
    ), rule (records, n, problem, condition) AS (
        -- The conditions are executed with search_path = pg_catalog, pg_temp.
        VALUES ('@extschema@.account'::regclass, 1, 'a required column is NULL',
                'r.account_id IS NULL OR r.balance IS NULL'),
               ('@extschema@.account'::regclass, 2, 'the balance is negative', 'r.balance < 0'),
               ('@extschema@.request_result'::regclass, 1, 'a required column is NULL',
                'r.account_id IS NULL OR r.operation IS NULL OR r.request_key IS NULL OR r.request IS NULL OR r.response IS NULL OR r.created_at IS NULL'),
               ('@extschema@.request_result'::regclass, 2, 'reserved and never finished',
                format('%s.idempotency_debit_state(r.request, r.response) = ''pending''',
                    (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency'))),
               ('@extschema@.request_result'::regclass, 3, 'the operation is not debit:v1',
                'r.operation <> ''debit:v1'''),
               ('@extschema@.request_result'::regclass, 4, 'there is no such account',
                format('NOT EXISTS (SELECT FROM %s AS a WHERE a.account_id = r.account_id)', '@extschema@.account'::regclass)),
               ('@extschema@.processed_message'::regclass, 1, 'a required column is NULL',
                'r.subscriber IS NULL OR r.message_id IS NULL OR r.account_id IS NULL OR r.processed_at IS NULL'),
               ('@extschema@.processed_message'::regclass, 2, 'the amount is negative', 'r.amount < 0'),
               ('@extschema@.processed_message'::regclass, 3, 'there is no such account',
                -- With OFFSET, Citus copies the accounts to the workers; the two tables are not colocated.
                format('NOT EXISTS (SELECT FROM (SELECT account_id FROM %s OFFSET 0) AS a WHERE a.account_id = r.account_id)', '@extschema@.account'::regclass)),
               ('@extschema@.accepted_message'::regclass, 1, 'a required column is NULL',
                'r.subscriber IS NULL OR r.message_id IS NULL OR r.accepted_at IS NULL'),
               ('@extschema@.accepted_message'::regclass, 2, 'the comparison is neither an object nor null',
                'jsonb_typeof(r.comparison) <> ALL (ARRAY[''object'', ''null''])'),
               ('@extschema@.accepted_position'::regclass, 1, 'a required column is NULL',
                'r.subscriber IS NULL OR r.stream IS NULL OR r."position" IS NULL OR r.accepted_at IS NULL'),
               ('@extschema@.accepted_position'::regclass, 2, 'the position is negative', 'r."position" < 0'),
               ('@extschema@.idempotency_record'::regclass, 1, 'a required column is NULL',
                'r.scope IS NULL OR r.operation IS NULL OR r.request_key IS NULL OR r.state IS NULL OR r.created_at IS NULL'),
               ('@extschema@.idempotency_record'::regclass, 2, 'the state is not valid',
                'r.state <> ALL (ARRAY[''pending'', ''completed'', ''refused'', ''unknown'', ''abandoned'', ''gone''])'),
               ('@extschema@.idempotency_record'::regclass, 3, 'reserved and never finished',
                'r.state = ''pending'' AND r.attempt IS NULL AND r.token IS NULL AND r.lease_until IS NULL'),
               ('@extschema@.idempotency_record'::regclass, 4, 'an attempt lacks its number, token or lease',
                'r.state IN (''pending'', ''unknown'') AND num_nonnulls(r.attempt, r.token, r.lease_until) < 3 AND num_nonnulls(r.attempt, r.token, r.lease_until, nullif(r.state, ''pending'')) > 0 AND r.lease_until IS DISTINCT FROM ''-infinity'''),
               ('@extschema@.idempotency_record'::regclass, 5, 'finished, but has a lease',
                'r.state NOT IN (''pending'', ''unknown'') AND r.lease_until IS NOT NULL'),
               ('@extschema@.idempotency_record'::regclass, 6, 'finished, but has no completion time',
                'r.state IN (''completed'', ''refused'') AND r.completed_at IS NULL'),
               ('@extschema@.idempotency_record'::regclass, 7, 'the HTTP status is not between 100 and 599',
                'r.http_status NOT BETWEEN 100 AND 599'),
               -- The maximum lease is 30 days, and nobody can take the attempt over before it expires.
               ('@extschema@.idempotency_record'::regclass, 8, 'the lease of an attempt ends in more than 30 days',
                'r.lease_until > clock_timestamp() + make_interval(days => 31)'),
               ('@extschema@.idempotency_attempt_history'::regclass, 1, 'a required column is NULL',
                'r.scope IS NULL OR r.operation IS NULL OR r.request_key IS NULL OR r.event IS NULL OR r.attempt IS NULL'),
               ('@extschema@.operation_contract'::regclass, 1, 'a required column is NULL', 'r.operation IS NULL'),
               -- This is the case after a restore without privileges, and after an update.
               ('@extschema@.idempotency_grant'::regclass, 1, 'the role lacks privileges that the grant gives',
                format('r.role <> (SELECT c.relowner FROM pg_class AS c WHERE c.oid = r.tableoid) AND r.role IN (SELECT a.oid FROM pg_roles AS a) '
                    'AND EXISTS (SELECT FROM %1$s.idempotency_privilege() AS l JOIN %1$s.idempotency_object() AS o ON o.privilege = l.privilege '
                    'WHERE l.access = r.access AND NOT EXISTS (SELECT FROM aclexplode(o.acl) AS a WHERE a.grantee = r.role))',
                    (SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency')))
    ), indexed (records, key, condition, index) AS (
        SELECT w.records, w.key, 'true', c.conindid::regclass
          FROM whole AS w
          JOIN pg_constraint AS c ON c.conrelid = w.records AND c.contype = 'p'
        UNION ALL
        SELECT '@extschema@.idempotency_record'::regclass, 'operation, lease_until', 'lease_until IS NOT NULL', i.indexrelid::regclass
          FROM pg_index AS i
          JOIN pg_class AS c ON c.oid = i.indexrelid
         WHERE i.indrelid = '@extschema@.idempotency_record'::regclass
           AND c.relname = 'idempotency_record_unfinished_idx'
    ), keyed (records, name, key) AS (
        SELECT k.records, c.relname::text, k.key
          FROM (SELECT w.records, w.key FROM whole AS w
                UNION ALL
                VALUES ('@extschema@.idempotency_purge_state'::regclass, 'relation'),
                       ('@extschema@.idempotency_grant_change'::regclass, 'role'),
                       ('@extschema@.idempotency_provider_secret'::regclass, 'only_one')) AS k (records, key)
          JOIN pg_class AS c ON c.oid = k.records
    ), part (change, definition) AS (
        -- Statements that restore a missing constraint or index. A primary key includes its index.
        SELECT format('index "%s_pkey" is missing', k.name),
               format('ALTER TABLE %s ADD CONSTRAINT %s_pkey PRIMARY KEY (%s);', k.records, k.name, k.key)
          FROM keyed AS k
        UNION ALL
        SELECT v.change, format(v.definition, v.records, '@extschema@.account'::regclass)
          FROM (VALUES
            ('index "idempotency_record_unfinished_idx" is missing', '@extschema@.idempotency_record'::regclass,
             'CREATE INDEX idempotency_record_unfinished_idx ON %s (operation, lease_until) WHERE lease_until IS NOT NULL;'),
            ('constraint "idempotency_record_state_check" is missing', '@extschema@.idempotency_record'::regclass,
             'ALTER TABLE %s ADD CONSTRAINT idempotency_record_state_check CHECK (state = ANY (ARRAY[''pending'', ''completed'', ''refused'', ''unknown'', ''abandoned'', ''gone'']));'),
            ('constraint "account_balance_check" is missing', '@extschema@.account'::regclass,
             'ALTER TABLE %s ADD CONSTRAINT account_balance_check CHECK (balance >= 0);'),
            ('constraint "request_result_account_id_fkey" is missing', '@extschema@.request_result'::regclass,
             'ALTER TABLE %s ADD CONSTRAINT request_result_account_id_fkey FOREIGN KEY (account_id) REFERENCES %s (account_id);'),
            ('constraint "processed_message_account_id_fkey" is missing', '@extschema@.processed_message'::regclass,
             'ALTER TABLE %s ADD CONSTRAINT processed_message_account_id_fkey FOREIGN KEY (account_id) REFERENCES %s (account_id);')
               ) AS v (change, records, definition)
    )
    SELECT COALESCE(c.relname::text, p.table_name), p.problem, p.rows, p.next_statement
      FROM (SELECT w.records, 1, f.n, COALESCE(f.problem, 'duplicate keys'), f.rows,
                   CASE WHEN f.problem IS NULL
                        THEN format('SET enable_indexscan = off; SET enable_indexonlyscan = off; SELECT %1$s, count(*) FROM %2$s GROUP BY %1$s HAVING count(*) > 1;', w.key, w.records)
                        WHEN w.records = '@extschema@.idempotency_grant'::regclass
                        THEN format('SELECT %s;', '@extschema@.idempotency_sync_grants()'::regprocedure)
                        ELSE format('SELECT * FROM %s AS r WHERE %s;', w.records, f.condition) END, NULL
              FROM whole AS w
             CROSS JOIN LATERAL (SELECT array_agg(r.condition ORDER BY r.n) AS conditions, array_agg(r.problem ORDER BY r.n) AS problems
                                   FROM rule AS r WHERE r.records = w.records) AS a
             CROSS JOIN LATERAL ROWS FROM (
                       unnest(@extschema@.idempotency_count_rows(w.records, w.key, a.conditions)),
                       unnest(a.problems),
                       unnest(a.conditions)) WITH ORDINALITY AS f (rows, problem, condition, n)
             WHERE f.rows > 0
            UNION ALL
            SELECT i.records, 2, 1, format('index %s lacks entries for existing rows', i.index), m.rows,
                   format('REINDEX INDEX CONCURRENTLY %s;', i.index), NULL
              FROM indexed AS i
             CROSS JOIN LATERAL (SELECT sum(n)::int8
                                   FROM pg_extension AS e, @extschema@.idempotency_query_shards(i.records, format(
                                            'SELECT pg_catalog.count(*) FROM (SELECT * FROM %1$s.idempotency_places_by_table(%%1$L::pg_catalog.regclass, %2$L::pg_catalog.text) '
                                            'EXCEPT SELECT * FROM %1$s.idempotency_places_by_index(%%1$L::pg_catalog.regclass, %2$L::pg_catalog.text, %3$L::pg_catalog.text)) AS m',
                                            replace(e.extnamespace::regnamespace::text, '%', '%%'), i.condition, i.key)) AS n
                                  WHERE e.extname = 'idempotency') AS m (rows)
             WHERE m.rows > 0
            UNION ALL
            -- By name: the installed table may have been renamed and replaced by another. The installed one is checked
            -- above.
            SELECT NULL, 3, 1, t.change, NULL, m.definition, t.table_name
              FROM (SELECT c.table_name, c.change FROM @extschema@.idempotency_table_changes() AS c
                     -- These changes are expected on Citus.
                     WHERE c.change <> 'extension "citus" is installed'
                       AND NOT (c.change ~ '^(trigger "truncate_trigger_[0-9]+" was added|constraint "processed_message_account_id_fkey" is missing)$'
                                AND c.table_name IN (SELECT k.name FROM keyed AS k WHERE @extschema@.idempotency_is_distributed(k.records)))
                    UNION
                    SELECT k.name, format('index "%s_pkey" is missing', k.name)
                      FROM keyed AS k
                     WHERE NOT EXISTS (SELECT FROM pg_constraint AS c
                                        WHERE c.conrelid = k.records AND c.contype = 'p')) AS t
              LEFT JOIN part AS m ON m.change = t.change
            UNION ALL
            -- ALTER EXTENSION DROP TABLE removes the table from the configuration tables, whose rows are dumped.
            SELECT NULL, 4, 1, 'pg_dump leaves its rows out', NULL,
                   -- The rows of a partitioned table are dumped with its partitions.
                   CASE WHEN c.relkind = 'r' THEN format('UPDATE pg_extension SET extconfig = array_append(extconfig, %L::regclass::oid), extcondition = array_append(extcondition, '''') WHERE extname = ''idempotency'';',
                                     c.oid::regclass) END, c.relname
              FROM pg_extension AS e
              JOIN pg_class AS c ON c.relnamespace = e.extnamespace
             WHERE e.extname = 'idempotency'
               AND c.relname = ANY (ARRAY['account', 'request_result', 'processed_message', 'accepted_message', 'accepted_position',
                       'idempotency_record', 'idempotency_attempt_history', 'idempotency_provider_secret', 'idempotency_grant', 'operation_contract'])
               AND (c.relkind = 'p' OR c.oid <> ALL (COALESCE(e.extconfig, '{}')))
            UNION ALL
            -- Unless it is listed, pg_temp is searched first, and a caller's temporary table would be used as the owner.
            SELECT w.records, 5, 1, format('search_path of trigger function %s does not end with pg_temp', f.oid::regprocedure), NULL,
                   format('ALTER FUNCTION %s SET search_path = %s;', f.oid::regprocedure, concat_ws(', ', s.others, 'pg_temp')), NULL
              FROM keyed AS w
              JOIN pg_proc AS f ON f.oid IN (SELECT t.tgfoid FROM pg_trigger AS t WHERE t.tgrelid = w.records)
              JOIN unnest(f.proconfig) AS setting ON starts_with(setting, 'search_path=')
             CROSS JOIN LATERAL (
                       SELECT string_agg(e.name[1], ', ' ORDER BY e.n) FILTER (WHERE NOT is_temp AND e.name[1] <> '""'),
                              min(e.n) FILTER (WHERE is_temp) = max(e.n)
                         FROM regexp_matches(substr(setting, 13), '(?:"[^"]*")+|[^,[:space:]]+', 'g') WITH ORDINALITY AS e (name, n),
                              LATERAL (SELECT lower(e.name[1]) = 'pg_temp' OR e.name[1] = '"pg_temp"') AS t (is_temp)) AS s (others, is_safe)
             WHERE s.is_safe IS NOT TRUE
           ) AS p (records, part, n, problem, rows, next_statement, table_name)
      LEFT JOIN pg_class AS c ON c.oid = p.records
     ORDER BY COALESCE(c.relname::text, p.table_name) COLLATE "C", p.part, p.n, p.problem COLLATE "C";
END;

-- Constraints and triggers

ALTER TABLE @extschema@.operation_contract ADD CONSTRAINT operation_contract_check
    CHECK (@extschema@.idempotency_check_contract(ROW(
        operation, retention, tombstone_retention, retry_window, save_refusals, refusal_sqlstates, transient_statuses,
        key_required, max_key_bytes, max_request_bytes, max_response_bytes, lease, repeatable, ignored_paths,
        default_values, keep_request, redacted_request_paths, keep_response, redacted_response_paths, repeatable_for,
        wait_timeout
    )::@extschema@.operation_contract));
CREATE TRIGGER idempotency_purge_summary_replicated
    BEFORE INSERT OR UPDATE OR DELETE ON @extschema@.idempotency_purge_summary
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_keep_local();
ALTER TABLE @extschema@.idempotency_purge_summary REPLICA IDENTITY FULL;
ALTER TABLE @extschema@.idempotency_purge_summary ENABLE REPLICA TRIGGER idempotency_purge_summary_replicated;
CREATE TRIGGER idempotency_grant_change_received
    BEFORE INSERT ON @extschema@.idempotency_grant_change
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_apply_grant_change();
ALTER TABLE @extschema@.idempotency_grant_change ENABLE ALWAYS TRIGGER idempotency_grant_change_received;

-- Comments

COMMENT ON CONSTRAINT operation_contract_check ON @extschema@.operation_contract IS 'Validates every contract, also one that is written by SQL';
COMMENT ON TABLE @extschema@.operation_contract IS
    'Contracts of operations, written by configure_operation(), define_operation(), alter_operation() and drop_operation(); NULL means the default';
COMMENT ON COLUMN @extschema@.operation_contract.tombstone_retention IS
    'How long after its retention a tombstone of a record is retained, so that a retry is rejected; NULL: there is no tombstone, but one of an abandoned key is retained indefinitely';
COMMENT ON COLUMN @extschema@.operation_contract.repeatable_for IS
    'How long an attempt is repeatable after its provider key was first issued; NULL means indefinitely';
COMMENT ON COLUMN @extschema@.operation_contract.wait_timeout IS
    'How long a call without a wait_timeout argument waits for a transaction that holds its key; NULL means idempotency.wait_timeout';
COMMENT ON FUNCTION @extschema@.idempotency_insert_contract(@extschema@.operation_contract) IS
    'Internal: inserts a contract unless its operation has one, and returns the stored contract';
COMMENT ON FUNCTION @extschema@.idempotency_update_contract(@extschema@.operation_contract, text, jsonb) IS
    'Internal: implements idempotency_change_contract()';
COMMENT ON FUNCTION @extschema@.idempotency_delete_contract(@extschema@.operation_contract, text) IS
    'Internal: deletes a contract, and returns whether it existed';
COMMENT ON FUNCTION @extschema@.idempotency_argument_settings() IS
    'Internal: names of the settings that are arguments of define_operation() and alter_operation()';
COMMENT ON FUNCTION @extschema@.idempotency_comparable_settings(@extschema@.operation_contract) IS
    'Internal: effective settings of a contract, normalized for comparison by define_operation()';
COMMENT ON FUNCTION @extschema@.define_operation(
    text, interval, interval, interval, bool, text[], int4[], bool, int4, int4, int4, interval, bool, text[], jsonb,
    text, text[], text, text[]
) IS
    'Defines an operation; settings that are not passed have their defaults. Does nothing if the operation is already defined with the same effective values of these settings. Errors: 22023 invalid value, 42710 defined with other settings, which are listed, 42501 not the owner';
COMMENT ON FUNCTION @extschema@.idempotency_settings_problem(@extschema@.operation_contract, jsonb) IS
    'Internal: message and hint for the first setting with an unknown name or a value of the wrong type, or NULL';
COMMENT ON FUNCTION @extschema@.configure_operation(text, jsonb) IS
    'Creates the contract of an operation or changes the named settings; JSON null resets a setting to its default. Errors: 22023 unknown setting or invalid value, 42501 not the owner';
COMMENT ON TABLE @extschema@.idempotency_purge_summary IS 'Ranges of 128 blocks that a purge may skip';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.relation IS 'Table or partition';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.first_block IS 'First block of the range; NULL requests a full scan of the table';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.valid_during IS 'Period in which no record in the range can be due, at most one day';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.fingerprint IS 'Hash of the retentions and the table file for which the summary was computed';
COMMENT ON CONSTRAINT idempotency_purge_summary_key ON @extschema@.idempotency_purge_summary IS 'One summary per range';
COMMENT ON INDEX @extschema@.idempotency_purge_summary_key IS 'Used to find the next range to read';
COMMENT ON TRIGGER idempotency_purge_summary_replicated ON @extschema@.idempotency_purge_summary IS
    'Skips replicated rows: block numbers are those of this server';
COMMENT ON FUNCTION @extschema@.idempotency_reset_summaries(text) IS
    'Internal: makes the next purge read a whole table, after records were written with past times';
COMMENT ON FUNCTION @extschema@.idempotency_retentions() IS
    'Internal: retention and tombstone retention in seconds, for each operation that has a retention';
COMMENT ON FUNCTION @extschema@.idempotency_summary_fingerprint(regclass, jsonb) IS
    'Internal: hash that changes when a retention changes or the table is rewritten';
COMMENT ON FUNCTION @extschema@.idempotency_expire_summaries(regclass) IS
    'Internal: deletes the summaries of a table that are no longer valid, at the start of a round';
COMMENT ON FUNCTION @extschema@.idempotency_drop_summaries(regclass, tid[]) IS
    'Internal: deletes the summaries of the ranges into which a purge has written tombstones';
COMMENT ON FUNCTION @extschema@.idempotency_next_blocks(regclass, int8, int8) IS
    'Internal: first run of blocks without a summary from start_block up to, but not including, end_block';
COMMENT ON FUNCTION @extschema@.idempotency_import_cast(anycompatible, anyelement) IS
    'Internal: converts a value to the type of the second argument, or returns NULL if it is not valid for that type';
COMMENT ON FUNCTION @extschema@.idempotency_import_source(text, text, text[], text[]) IS
    'Internal: wraps the query of an import so that it returns the given columns, plus a column that names any value that could not be converted. Warns about identity columns that do not compare like text';
COMMENT ON FUNCTION @extschema@.idempotency_import_has_record(text, text, text) IS
    'Internal: whether a key has a record. Used on Citus, which cannot join an arbitrary query with a distributed table';
COMMENT ON FUNCTION @extschema@.idempotency_read_requests(text, text, text, int4) IS
    'Internal: validates the rows of an import source that have no record, and returns them as they would be stored. With max_rows, skips held keys and rows without a response';
COMMENT ON FUNCTION @extschema@.idempotency_import_batches(text, text, text, int4, int4) IS
    'Internal: groups the rows of idempotency_read_requests() into batches in key order. Fails before returning any if one is unusable';
COMMENT ON FUNCTION @extschema@.idempotency_import_set_lock_timeout(int4) IS
    'Internal: sets lock_timeout for the current transaction, including its connections to Citus workers';
COMMENT ON FUNCTION @extschema@.idempotency_import_batch(text, bool, text[], text[], jsonb[], jsonb[], jsonb[], int4[], timestamptz[]) IS
    'Internal: inserts a batch and returns the rows whose keys are held, or NULLs. With may_wait, waits for one held key if nothing else could be inserted';
COMMENT ON FUNCTION @extschema@.idempotency_write_requests(text, text, int4, text) IS
    'Internal: inserts up to max_rows records of an import source, for import_requests(). Conflicts raise an error';
COMMENT ON FUNCTION @extschema@.idempotency_request_import_source(text, text, text) IS
    'Internal: validates the arguments of a request import and returns its source query';
COMMENT ON FUNCTION @extschema@.import_requests(text, text, int4, text) IS
    'Imports completed requests from a query that returns scope, request key, request, response, HTTP status and time. Imports at most max_rows that have no record yet and returns their number; 0 means that none remain. Waits if only held keys remain. Errors: 22023 invalid argument, or conflicts, 42501 not the owner, 55P03 key held by another transaction';
COMMENT ON PROCEDURE @extschema@.import_all_requests(text, text, int4, text, int8) IS
    'Like import_requests(), but reads the query once and imports all its rows, with a commit and a progress notice after each batch. Errors: those of import_requests(), 2D000 called inside a transaction block';
COMMENT ON COLUMN @extschema@.idempotency_attempt.state IS
    'acquired: the caller performs the attempt; in_progress: another owner has a valid lease; expired: the lease has expired; released: it has no owner; unknown: its outcome is unknown; completed, refused: finished; abandoned: the key was abandoned before it was used; gone: only a tombstone is left';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.event IS
    'begun, taken_over, expired, marked_unknown, released, retried, completed, refused, abandoned; by reconcile_attempt(): reconciled_completed, reconciled_refused, reconciled_retry, provider_key_replaced';
COMMENT ON FUNCTION @extschema@.retry_attempt(text, text, text, uuid, text) IS
    'Releases an attempt that got no response from a provider that honours idempotency keys: the next caller takes it over with the same provider_key while it is repeatable, and the token becomes invalid. Errors: 22023 invalid argument or stale token, 42501 scope not granted, 55000 the operation is not repeatable, the attempt has ended, or its outcome is unknown';
COMMENT ON FUNCTION @extschema@.find_attempt(text, text, text) IS
    'Returns an attempt, or no row if there is none; reads only and never waits. Only access support and operate show the request. Access support hides the token; access read also hides the response and the recovery data. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.reconcile_attempt(text, text, text, text, text, jsonb, int4, uuid, bool) IS
    'Records a verdict on an unknown, expired or released attempt: completed, refused, or retry, which permits one more acquisition. Errors: 22023 invalid argument, or not the expected attempt, 42501 scope not granted, 55000 the attempt''s lease has not expired, or it was reconciled with a different result';
COMMENT ON FUNCTION @extschema@.claim_stale_attempts(int4, text, interval) IS
    'Takes over expired and released attempts, skipping locked rows; an unsettled attempt that is not repeatable becomes unknown. Errors: 22023 invalid argument, 42501 no scope granted';
COMMENT ON FUNCTION @extschema@.idempotency_forget_rows(text, int8, text, text) IS
    'Internal: erases requests and responses, for forget_request() and forget_scope()';
COMMENT ON FUNCTION @extschema@.forget_scope(text) IS
    'Erases the stored requests and responses of a scope, such as an account, a tenant or a subscriber, and returns their number. Tombstones remain, which reject duplicates. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.forget_request(text, text, text) IS
    'Erases a stored request and its response, and returns whether there was one. A tombstone remains: a retry is rejected as gone, a redelivery changes nothing. Errors: 22023 invalid argument, 42501 scope not granted, 55000 not finished';
COMMENT ON COLUMN @extschema@.idempotency_purge_state.blocks_skipped IS 'Number of blocks that the round has skipped';
COMMENT ON FUNCTION @extschema@.idempotency_compact_late_transactions() IS
    'Internal: merges and deletes rows of idempotency_late_transaction, without waiting';
COMMENT ON FUNCTION @extschema@.idempotency_oldest_records(regclass, text, text) IS
    'Internal: earliest completion time for each operation and state, for idempotency_summarize_blocks()';
COMMENT ON FUNCTION @extschema@.idempotency_summarize_blocks(regclass, int8, int8) IS
    'Internal: summarizes the ranges that end within the blocks that a purge has just read';
COMMENT ON FUNCTION @extschema@.reset_purge_summaries() IS
    'Makes the next purge read all blocks, for example after records were inserted or changed with plain SQL. Errors: 42501 not granted';
COMMENT ON TABLE @extschema@.idempotency_grant_change IS 'Internal: carries grants and revocations to all Citus nodes; always empty';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.role IS 'Name of the role';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.access IS 'Access level; NULL revokes all levels';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.scopes IS 'As in idempotency_grant; NULL in a revocation';
COMMENT ON COLUMN @extschema@.idempotency_grant_change.scope_setting IS 'As in idempotency_grant; NULL in a revocation';
COMMENT ON CONSTRAINT idempotency_grant_change_pkey ON @extschema@.idempotency_grant_change IS 'The Citus rebalancer requires a replica identity';
COMMENT ON INDEX @extschema@.idempotency_grant_change_pkey IS 'Replica identity';
COMMENT ON FUNCTION @extschema@.idempotency_apply_grant_change() IS
    'Internal: trigger that applies a grant or revocation to this node, and discards the row';
COMMENT ON TRIGGER idempotency_grant_change_received ON @extschema@.idempotency_grant_change IS 'Applies the change to this node';
COMMENT ON FUNCTION @extschema@.idempotency_is_distributed(regclass) IS 'Internal: whether Citus stores the rows of a table in shards';
COMMENT ON FUNCTION @extschema@.idempotency_propagate_grant(regrole, text, text[], text) IS
    'Internal: calls idempotency_store_grant() on all Citus nodes; returns false, and does nothing, if the change is local';
COMMENT ON FUNCTION @extschema@.idempotency_plan_call(internal) IS
    'Internal: planner support function that keeps Citus from delegating a call that depends on its transaction or session';
COMMENT ON FUNCTION @extschema@.idempotency_citus_tables() IS
    'Internal: tables to distribute, in order, with the functions that run on their shards; those without a column become reference tables';
COMMENT ON FUNCTION @extschema@.idempotency_query_nodes(text) IS
    'Internal: runs a query of one value on every Citus node, each in a separate transaction; fails if any node fails';
COMMENT ON FUNCTION @extschema@.idempotency_row_digests(regclass, int4) IS 'Internal: digests of the rows of a table, to compare Citus nodes';
COMMENT ON FUNCTION @extschema@.idempotency_check_worker_rows() IS
    'Internal: raises an error if distributing the tables would discard rows that a Citus worker stores locally';
COMMENT ON FUNCTION @extschema@.idempotency_prepare_node(regrole) IS
    'Internal: adapts owners, privileges, functions and views on this Citus node; for a superuser';
COMMENT ON FUNCTION @extschema@.idempotency_distribute_tables(regnamespace, bool) IS
    'Internal: distributes the tables and functions that idempotency_citus_tables() lists; for a superuser';
COMMENT ON FUNCTION @extschema@.idempotency_copy_grants(regnamespace) IS
    'Internal: replaces the grants of all Citus workers with those of the coordinator; for the owner of the tables';
COMMENT ON PROCEDURE @extschema@.distribute_idempotency(bool) IS
    'Distributes the tables and functions over a Citus cluster, and gives every node the same owner and grants; call it again after adding a node or updating the extension. Errors: 42501 not a superuser, 55000 Citus is not installed or a worker has local rows, 2D000 inside a transaction block';
COMMENT ON FUNCTION @extschema@.idempotency_sync_owner() IS
    'Gives a new owner of the tables the privilege to call and grant the functions, and revokes it from the previous one; for a superuser. Errors: 42501 not a superuser';
COMMENT ON FUNCTION @extschema@.idempotency_store_grant(regrole, text, text[], text) IS
    'Internal: stores a grant on this server, or revokes it if scopes and scope_setting are both NULL';
COMMENT ON VIEW @extschema@.idempotency_unfinished_attempt IS
    'Internal: pending and unknown attempts of all scopes; unsettled_from is the time from which an attempt needs attention, NULL if it was safely released';
COMMENT ON COLUMN @extschema@.idempotency_metrics.in_progress_total IS
    'Calls rejected because another transaction or attempt held their key for longer than they would wait';
COMMENT ON FUNCTION @extschema@.idempotency_table_sizes(regclass) IS 'Internal: size of a table or of all its shards, without and with indexes and TOAST';
COMMENT ON FUNCTION @extschema@.idempotency_query_shards(regclass, text) IS
    'Internal: runs a query that returns one number on each shard of a table, or on the table if it has no shards; the query is a format string for the name';
COMMENT ON FUNCTION @extschema@.idempotency_visible_since(xid) IS
    'Internal: time at which the records of a transaction on this node became visible; NULL if it was not recorded';
COMMENT ON FUNCTION @extschema@.idempotency_shard_expressions(regclass, text[]) IS
    'Internal: SQL expressions that apply the current retentions to a record r; stored_fate ignores late commits';
COMMENT ON FUNCTION @extschema@.idempotency_begin_shard_round(regclass) IS
    'Internal: begins a round of purging in a distributed table, and returns the number of blocks in its largest shard';
COMMENT ON FUNCTION @extschema@.idempotency_purge_shards(regclass, int8, int8, int4, int4) IS
    'Internal: purges one batch from the given blocks of all shards; unavailable is NULL when these blocks are finished, purged if no retention applies';
COMMENT ON FUNCTION @extschema@.idempotency_read_distributed(text) IS
    'Internal: runs idempotency_distributed_queries() as the table owner, with the scopes that the current user was granted';
COMMENT ON FUNCTION @extschema@.idempotency_distributed_queries(text, text[], text[], text[], bool) IS
    'Internal: queries that return the rows of a view or table for the given scopes, in forms that Citus accepts; NULL means all scopes';
COMMENT ON FUNCTION @extschema@.idempotency_distribute_views() IS
    'Internal: redefines the views on this node to use idempotency_read_distributed(); for a superuser';

-- The owner may have altered or replaced a released table, so missing objects are skipped.
DO $do$
DECLARE
    command text;
BEGIN
    FOREACH command IN ARRAY ARRAY[
        $c$COMMENT ON COLUMN @extschema@.operation_contract.retention IS 'How long a finished record is retained after its completion; NULL means indefinitely'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.key_required IS 'Whether a call without a key is rejected; otherwise it is performed each time'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.repeatable IS 'Whether an attempt may be performed again although an earlier owner may have called the provider'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.round IS 'Number of the latest round; each round passes over the table once'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.blocks_total IS 'Size of the table in blocks when the round began'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.blocks_read IS 'Number of blocks that the round has read or skipped'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_metrics.mismatched_total IS 'Calls rejected because their key was reused with a different request'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_metrics.gone_total IS 'Calls rejected because their key was abandoned or its record purged'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_metrics.retention_seconds IS 'Retention of the operation; NULL means indefinitely'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_metrics.stale_attempts IS 'Attempts whose lease has expired, or that were released although the provider may have been called'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_metrics.unsettled_age_seconds IS 'Time for which the oldest stale or unknown attempt has been unsettled'$c$
    ]::text[] LOOP
        BEGIN
            EXECUTE command;
        EXCEPTION WHEN undefined_table OR undefined_column OR undefined_object OR wrong_object_type THEN
            NULL;
        END;
    END LOOP;
END
$do$;

-- New objects get the owners and privileges of a fresh installation, regardless of who runs the update and of default
-- privileges.
DO $do$
DECLARE
    names CONSTANT name[] := ARRAY[
        'idempotency_insert_contract', 'idempotency_update_contract', 'idempotency_delete_contract',
        'idempotency_argument_settings', 'idempotency_comparable_settings', 'idempotency_settings_problem',
        'configure_operation', 'idempotency_purge_summary', 'idempotency_reset_summaries', 'idempotency_retentions',
        'idempotency_summary_fingerprint', 'idempotency_expire_summaries', 'idempotency_drop_summaries',
        'idempotency_next_blocks', 'idempotency_import_cast', 'idempotency_import_source',
        'idempotency_import_has_record', 'idempotency_import_batches', 'idempotency_import_set_lock_timeout',
        'idempotency_import_batch', 'idempotency_request_import_source', 'import_all_requests',
        'idempotency_compact_late_transactions', 'idempotency_oldest_records', 'idempotency_summarize_blocks',
        'reset_purge_summaries', 'idempotency_grant_change', 'idempotency_apply_grant_change',
        'idempotency_is_distributed', 'idempotency_propagate_grant', 'idempotency_plan_call',
        'idempotency_citus_tables', 'idempotency_query_nodes', 'idempotency_row_digests',
        'idempotency_check_worker_rows', 'idempotency_prepare_node', 'idempotency_distribute_tables',
        'idempotency_copy_grants', 'distribute_idempotency', 'idempotency_store_grant',
        'idempotency_unfinished_attempt', 'idempotency_table_sizes', 'idempotency_query_shards',
        'idempotency_visible_since', 'idempotency_shard_expressions', 'idempotency_begin_shard_round',
        'idempotency_purge_shards', 'idempotency_read_distributed', 'idempotency_distributed_queries',
        'idempotency_distribute_views'
    ];
    table_owner CONSTANT regrole := (SELECT c.relowner FROM pg_class AS c WHERE c.oid = '@extschema@.idempotency_grant'::regclass);
    function_owner CONSTANT regrole := (SELECT c.relowner FROM pg_class AS c WHERE c.oid = '@extschema@.idempotency_keys'::regclass);
    object record;
    grantee oid;
BEGIN
    FOR object IN
        SELECT o.*
          FROM pg_extension AS e
          JOIN pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
         CROSS JOIN LATERAL (
               SELECT concat('ROUTINE ', p.oid::regprocedure), p.proowner, COALESCE(p.proacl, acldefault('f', p.proowner)),
                      function_owner, CASE WHEN p.prorettype <> 'trigger'::regtype THEN 'EXECUTE' END
                 FROM pg_proc AS p
                WHERE d.classid = 'pg_proc'::regclass AND p.oid = d.objid AND p.proname = ANY (names)
                UNION ALL
               SELECT concat('TABLE ', c.oid::regclass), c.relowner, c.relacl,
                      CASE c.relkind WHEN 'v' THEN function_owner ELSE table_owner END, CASE c.relkind WHEN 'v' THEN 'SELECT' END
                 FROM pg_class AS c
                WHERE d.classid = 'pg_class'::regclass AND c.oid = d.objid AND c.relname = ANY (names)
               ) AS o (name, creator, acl, owner, privilege)
         WHERE e.extname = 'idempotency'
           -- The extension's owner can add their own objects to it. Those must not pass to a superuser.
           AND pg_get_userbyid(o.creator) = CURRENT_USER
    LOOP
        EXECUTE format('ALTER %s OWNER TO %s', object.name, object.owner);
        FOR grantee IN SELECT DISTINCT a.grantee FROM aclexplode(object.acl) AS a WHERE a.grantee NOT IN (object.creator, object.owner) LOOP
            EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', object.name, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END);
        END LOOP;
        IF object.privilege IS NOT NULL THEN
            EXECUTE format('GRANT %s ON %s TO %s WITH GRANT OPTION', object.privilege, object.name, table_owner);
        END IF;
    END LOOP;
END
$do$;

SELECT set_config('citus.enable_ddl_propagation', current_setting('idempotency_update.ddl_propagation'), true)
  FROM pg_extension WHERE extname = 'citus';
