-- Resetting a key.

-- The table owner calls this function to have a request or message performed again, which its key would prevent. It
-- deletes the record and any history of attempts, and writes the reset to the server log. Without a record, it returns
-- false. An unfinished or abandoned key is rejected.
--
-- The statements are built from idempotency_record_tables(), where $2 is the account. Only a debit needs that, as its
-- scope. Variables take the arguments' collation, and replace() can fail with a nondeterministic one, so it gets
-- COLLATE "C".
-- Both editions.
CREATE FUNCTION @extschema@.reset_request(scope text, operation text, request_key text) RETURNS bool
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE COST 1000
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT text := (
        SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    finished CONSTANT text[] := '{completed,refused,gone}';
    state text;
    records record;
    deleted int8;
BEGIN
    EXECUTE format('SELECT %s.idempotency_require_owner()', schema);
    -- This call also checks the arguments.
    EXECUTE format('SELECT state FROM %s.find_request($1, $2, $3)', schema)
       INTO state USING scope, operation, request_key;
    IF state IS NULL THEN
        RETURN false;
    ELSIF state <> ALL (finished) THEN
        EXECUTE format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
          USING '55000',
                CASE state WHEN 'abandoned' THEN 'an abandoned key cannot be reset' ELSE 'request is not finished' END,
                CASE state WHEN 'abandoned' THEN 'The client was told that the request will never be performed. '
                                                 'Use a new key.'
                           ELSE 'For an attempt, ask the provider for the outcome, and record it with '
                                'reconcile_attempt(). Use the verdict retry only if the provider did nothing.' END,
                'idempotency_wrong_state';
    END IF;
    EXECUTE format('SELECT * FROM %s.idempotency_record_tables() AS t WHERE COALESCE(t.built_in = $1, true) '
                   'ORDER BY t.built_in NULLS LAST LIMIT 1', schema) INTO records USING operation;
    -- Check the state again, because the key may have been purged and used by a new request meanwhile.
    EXECUTE format('DELETE FROM %s.%I AS r WHERE %s AND %s = ANY (%L)', schema, records.table_name, records.is_request,
                   replace(records.state, '{schema}', schema COLLATE "C"), finished)
      USING scope, CASE operation WHEN 'debit:v1' THEN scope END::int8, operation, request_key;
    GET DIAGNOSTICS deleted = ROW_COUNT;
    IF deleted = 0 THEN
        RETURN false;
    ELSIF records.built_in IS NULL THEN
        EXECUTE format('DELETE FROM %s.idempotency_attempt_history AS r WHERE %s', schema, records.is_request)
          USING scope, NULL::int8, operation, request_key;
    END IF;
    -- In a JSON string, no line break can forge another line of the log.
    RAISE LOG 'idempotency key was reset by login role %: scope %, operation %, key %, state %',
        to_json(SESSION_USER), to_json(scope), to_json(operation), to_json(request_key), state;
    RETURN true;
END
$function$;
COMMENT ON FUNCTION @extschema@.reset_request(text, text, text) IS
    'Deletes a finished record or a tombstone with its history, so that the next call with the key is performed again, '
    'and returns whether there was one. Writes the key and the login role to the server log. Errors: 22023 invalid '
    'argument, 42501 not the owner, 55000 not finished, or abandoned';
