\echo Use "CREATE EXTENSION idempotency" to load this file. \quit

-- CREATE EXTENSION puts the target schema first on the search_path, and other users may have created functions and
-- operators there. With this setting, unqualified names resolve to pg_catalog; the extension's objects are qualified
-- with the schema's placeholder. Never write that in a comment, which a line break in the schema's name would end.
-- The server restores the installer's search_path at the end of the script.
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

-- Checks two preconditions of the installation, and is dropped again below. It is a function instead of a DO block,
-- because the server prints the whole text of a statement that fails.
-- 1. The installing role must have CREATE on the schema. The script may run as superuser on behalf of an ordinary
--    role, and must not create objects where that role may not.
-- 2. No relation in the schema may have the name of one of the extension's tables, views or composite types.
CREATE FUNCTION @extschema@.idempotency_require_room() RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    taken text;
BEGIN
    IF NOT has_schema_privilege((SELECT e.extowner FROM pg_extension AS e WHERE e.extname = 'idempotency'),
                                '@extschema@'::regnamespace, 'CREATE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for schema @extschema@';
    END IF;
    SELECT min(c.relname::text) INTO taken
      FROM pg_class AS c
     WHERE c.relnamespace = '@extschema@'::regnamespace
       AND c.relname = ANY (ARRAY[
               'account', 'request_result', 'processed_message', 'accepted_message', 'accepted_position',
               'operation_contract', 'idempotency_record', 'idempotency_attempt_history',
               'idempotency_provider_secret', 'idempotency_late_transaction', 'idempotency_purge_state',
               'idempotency_grant', 'idempotency_outcome', 'idempotency_attempt', 'idempotency_acceptance',
               'idempotency_consumption', 'idempotency_operations', 'idempotency_purge_progress', 'idempotency_keys',
               'idempotency_estimate', 'idempotency_attention', 'idempotency_metrics', 'idempotency_purge_summary',
               'idempotency_unfinished_attempt', 'idempotency_grant_change', 'idempotency_prepared_transaction',
               'idempotency_attempt_events', 'idempotency_recoverable_attempt', 'idempotency_item']);
    IF taken IS NOT NULL THEN
        RAISE duplicate_table USING MESSAGE = format('relation "%s" already exists', taken),
            HINT = 'Install into a dedicated schema: CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA '
                   'idempotency;';
    END IF;
END
$function$;
SELECT @extschema@.idempotency_require_room();
DROP FUNCTION @extschema@.idempotency_require_room();
