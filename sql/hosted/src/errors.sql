-- Errors, with the SQLSTATEs, reasons and messages of the extension.

CREATE FUNCTION @extschema@.idempotency_fail(
    code text, reason text, problem text, advice text, detail text DEFAULT NULL
) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    RAISE EXCEPTION USING ERRCODE = code, MESSAGE = problem, HINT = advice, CONSTRAINT = reason,
        DETAIL = concat('Reason: ', reason, '.', ' ' || detail);
END $$;

CREATE FUNCTION @extschema@.idempotency_invalid(problem text, advice text) RETURNS void
LANGUAGE sql
RETURN @extschema@.idempotency_fail('22023', 'idempotency_invalid_argument', problem, advice);

CREATE FUNCTION @extschema@.idempotency_wrong_state(detail text, advice text) RETURNS void
LANGUAGE sql
RETURN @extschema@.idempotency_fail('55000', 'idempotency_wrong_state',
    'idempotency key is in the wrong state for this call', advice, detail);

-- Raises one of the errors that several functions share. It is declared as returning text, so that a query can call it
-- in a CASE expression.
CREATE FUNCTION @extschema@.idempotency_error(name text) RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
    CASE name
    WHEN 'insufficient_balance' THEN
        PERFORM idempotency_fail('P0001', 'idempotency_insufficient_balance', 'insufficient balance',
            'Nothing was stored. You can retry with the same key when the balance is sufficient.');
    WHEN 'abandoned' THEN
        PERFORM idempotency_fail('22023', 'idempotency_abandoned', 'idempotency key was abandoned',
            'The request was abandoned: do not perform it. Use a new key for a new request.');
    WHEN 'gone' THEN
        PERFORM idempotency_fail('22023', 'idempotency_gone', 'record of the idempotency key has been purged',
            'The request may have been performed, but no response is stored. Do not perform it again.');
    WHEN 'own_effect' THEN
        PERFORM idempotency_fail('55000', 'idempotency_unfinished', 'idempotency key used inside its own effect',
            'Use another key for the inner call, or make the call after the outer one has ended.');
    WHEN 'committed_pending' THEN
        PERFORM idempotency_fail('55000', 'idempotency_unfinished', 'idempotency key was committed without a response',
            'Find out whether the request was performed, and record the outcome with reconcile_attempt().');
    WHEN 'in_progress' THEN
        PERFORM idempotency_fail('55P03', 'idempotency_in_progress', 'another transaction holds the idempotency key',
            'Retry later with the same key, or increase wait_timeout.');
    WHEN 'live_attempt' THEN
        PERFORM idempotency_fail('55P03', 'idempotency_in_progress', 'an attempt holds the idempotency key',
            'The attempt''s lease has not expired. Retry later with the same key.');
    WHEN 'open_attempt' THEN
        PERFORM idempotency_fail('55P03', 'idempotency_in_progress', 'an attempt holds the idempotency key',
            'The attempt''s lease has expired or its outcome is unknown. '
            'Continue it with begin_attempt(), or record a verdict with reconcile_attempt().');
    WHEN 'stale_token' THEN
        PERFORM idempotency_fail('22023', 'idempotency_stale_attempt', 'token is not the current token of the attempt',
            'Nothing was changed. Stop performing the request, since another worker may have taken it over; '
            'find_attempt() shows its state.');
    WHEN 'ended' THEN
        PERFORM idempotency_wrong_state('The attempt has finished.',
            'Get the stored response with find_attempt() or find_request().');
    WHEN 'ended_differently' THEN
        PERFORM idempotency_wrong_state('The attempt has already finished in another state or with another response.',
            'Get the stored response with find_attempt().');
    WHEN 'record_missing' THEN
        PERFORM idempotency_wrong_state('Could not update the key''s record.',
            'Check for a trigger, rule or row security policy that suppresses the update.');
    WHEN 'invalid_record' THEN
        PERFORM idempotency_wrong_state('The record was modified outside the extension.',
            'Run verify_idempotency(), and restore the record.');
    WHEN 'key_and_amount' THEN
        PERFORM idempotency_invalid('key and positive amount required',
            'Pass a key that is not empty and an amount of at least 1.');
    WHEN 'balance_unchanged' THEN
        PERFORM idempotency_fail('55000', 'idempotency_wrong_state', 'could not update the account balance',
            'Check for a trigger, rule or row security policy on table "account" that suppresses the update.');
    WHEN 'serialization' THEN
        RAISE serialization_failure USING MESSAGE = 'could not serialize access to an idempotency key',
            HINT = 'Retry the transaction with the same key.';
    WHEN 'unsupported_record' THEN
        RAISE feature_not_supported USING
            MESSAGE = 'idempotency record was stored with settings that the SQL edition does not support',
            HINT = 'Comparison rules, digests and redaction require extension "idempotency".';
    END CASE;
END $$;

-- The first characters of a value as a JSON string in ASCII, as in src/pg/context.rs. A line break would end the
-- comment below, and a character that the client's encoding lacks would replace the error with a conversion error.
CREATE FUNCTION @extschema@.idempotency_shown(value text) RETURNS text
LANGUAGE sql STABLE STRICT
RETURN (SELECT concat('"', string_agg(
                   CASE WHEN c IN ('"', E'\\') THEN E'\\' || c
                        WHEN c COLLATE "C" BETWEEN ' ' AND '~' THEN c
                        WHEN getdatabaseencoding() <> 'UTF8' THEN '?'
                        WHEN ascii(c) < 65536 THEN E'\\u' || lpad(to_hex(ascii(c)), 4, '0')
                        ELSE concat(E'\\u', to_hex(55232 + ascii(c) / 1024), E'\\u', to_hex(56320 + ascii(c) % 1024))
                   END, '' ORDER BY n), '"', CASE WHEN length(value) > @max_shown_characters@ THEN '...' END)
          FROM string_to_table(left(value, @max_shown_characters@), NULL) WITH ORDINALITY AS t (c, n));

-- Raises a mismatch at paths, or an error of idempotency_error(), and names the caller's key to show which row of a
-- set-based statement has failed. PL/pgSQL cannot set an error's context, but the context quotes the statement that
-- failed, with its comment.
CREATE FUNCTION @extschema@.idempotency_key_error(
    scope text, operation text, request_key text, name text, paths text[] DEFAULT NULL
) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE CASE name WHEN 'mismatch' THEN 'SELECT idempotency_mismatch($2)' ELSE 'SELECT idempotency_error($1)' END
            || format(' -- idempotency scope %s, operation %s, key %s', COALESCE(idempotency_shown(scope), 'null'),
                      COALESCE(idempotency_shown(operation), 'null'), COALESCE(idempotency_shown(request_key), 'null'))
      USING name, paths;
END $$;

CREATE FUNCTION @extschema@.idempotency_transient_status(http_status int4, advice text) RETURNS void
LANGUAGE sql
RETURN @extschema@.idempotency_fail('55000', 'idempotency_transient_status',
    format('a response with status %s is not final', http_status),
    advice, 'The operation''s contract lists the status in transient_statuses.');
