-- Finds out what is installed. Sets installed_version, the variables named old_*, and what an old version lacks.
-- Rejects a downgrade and a missing table.
DECLARE
    missing pg_catalog.text;
BEGIN
    IF to_regprocedure('idempotency_sql_version()') IS NOT NULL THEN
        -- grant_idempotency() takes this lock too, since both update the functions' catalog rows. Calls do not.
        locks := '{LOCK TABLE operation_contract IN SHARE UPDATE EXCLUSIVE MODE}';
        installed_version := idempotency_sql_version();
        IF string_to_array(installed_version, '.')::int4[] > string_to_array('@version@', '.')::int4[] THEN
            RAISE object_not_in_prerequisite_state USING
                MESSAGE = 'cannot downgrade "idempotency" from version ' || installed_version || ' to @version@',
                HINT = 'Use the file of the installed version or a later one.';
        END IF;
        -- A missing routine or view counts as new, so that it gets its privileges again.
        old_objects := ARRAY(
            SELECT o FROM unnest(idempotency_sql_objects()) AS o, substr(o, strpos(o, ' ') + 1) AS name
             WHERE CASE WHEN o ~ '^(FUNCTION|PROCEDURE) ' THEN to_regprocedure(name) IS NOT NULL
                        WHEN o ~ '^VIEW ' THEN to_regclass(name) IS NOT NULL ELSE true END);
        -- A missing table is not created again, because its keys would look unused.
        SELECT min(o) INTO missing FROM unnest(old_objects) AS o
         WHERE CASE WHEN o ~ '^TABLE ' THEN to_regclass(substr(o, 7)) IS NULL END;
        IF missing IS NOT NULL THEN
            RAISE undefined_table USING MESSAGE = lower(missing) || ' of "idempotency" is missing',
                HINT = 'Restore it from a backup. With an empty table, retries could repeat their effects.';
        ELSIF 'FUNCTION idempotency_privilege()' = ANY (old_objects) THEN
            old_privileges := ARRAY(SELECT p.access || ' ' || p.object FROM idempotency_privilege() AS p
                                     WHERE p.object = ANY (old_objects));
        END IF;
    ELSIF to_regprocedure('idempotency_functions(bool)') IS NOT NULL THEN
        -- Version 0.2.0 recorded neither its version nor its objects.
        SELECT string_agg(CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, ', ') INTO old_grantees
          FROM pg_proc AS p, aclexplode(p.proacl) AS a
         WHERE p.oid = to_regprocedure('idempotency_reserve(text, text, text, jsonb, interval, bool)')
           AND a.grantee <> p.proowner AND has_function_privilege(a.grantee, p.oid, 'EXECUTE');
        installed_version := '0.2.0';
        changed := '{TABLE idempotency_record}';
        old_objects := ARRAY[
            'TABLE account', 'TABLE request_result', 'TABLE processed_message', 'TABLE idempotency_record',
            'TABLE accepted_message',
            'TYPE idempotency_outcome', 'TYPE idempotency_acceptance',
            'FUNCTION debit_once(int8, text, int8)', 'FUNCTION debit_request(int8, text, int8)',
            'FUNCTION consume_once(text, uuid, int8, int8, jsonb)',
            'FUNCTION reserve_request(text, text, text, jsonb, interval)',
            'FUNCTION complete_request(text, text, text, jsonb, int4)', 'FUNCTION complete_request(jsonb, int4)',
            'FUNCTION refuse_request(text, text, text, jsonb, int4)', 'FUNCTION current_request()',
            'FUNCTION find_request(text, text, text)', 'FUNCTION abandon_request(text, text, text, interval)',
            'FUNCTION run_once(text, text, text, jsonb, regprocedure, int4, interval)',
            'FUNCTION run_sql_once(text, text, text, jsonb, text, int4, interval)',
            'FUNCTION accept_message(text, text, jsonb, interval)',
            'FUNCTION accept_messages(text, text[], jsonb[], interval)',
            'FUNCTION grant_idempotency(regrole, text, text[], text)'];
    END IF;

    -- Version 0.7.0 added a column.
    IF 'TABLE operation_contract' = ANY (old_objects) AND NOT EXISTS (
           SELECT FROM pg_attribute AS a
            WHERE a.attrelid = to_regclass('operation_contract') AND a.attname = 'reconcile') THEN
        lacks_reconcile := true;
        changed := changed || '{TABLE operation_contract}';
    END IF;

    -- Version 0.7.0 dropped a constraint.
    IF EXISTS (SELECT FROM pg_constraint AS c
                WHERE c.conrelid = records AND c.conname = 'idempotency_record_state_check')
       AND installed_version IS NOT NULL THEN
        has_state_check := true;
        changed := changed || '{TABLE idempotency_record}';
    END IF;
END;
