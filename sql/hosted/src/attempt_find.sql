-- Finding and abandoning attempts.

-- Implements find_attempt() for one access level. Returns the key's attempt, or no row, with NULL in the columns that
-- the level may not see:
--
-- - Only support and operate see the request.
-- - Only use and operate see the token.
-- - read sees no response, refusal, recovery data or provider key either.
CREATE FUNCTION @extschema@.idempotency_find_attempt(scope text, operation text, request_key text, access text)
RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE plpgsql ROWS 1 AS $$
#variable_conflict use_variable
DECLARE
    contract @extschema@.operation_contract;
    r @extschema@.idempotency_record;
    outcome @extschema@.idempotency_outcome;
    result @extschema@.idempotency_attempt;
BEGIN
    SELECT * INTO contract FROM operation_contract AS c WHERE c.operation = operation;
    IF NOT idempotency_is_request(scope, operation, request_key) THEN
        PERFORM idempotency_check_identity(scope, operation, request_key, contract);
    END IF;
    SELECT * INTO r FROM idempotency_record AS i
     WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key;
    IF FOUND THEN
        -- Build the complete result, with the state that find_request() would report, and then hide columns. Only the
        -- state and replayed are taken from outcome, so it needs no retention.
        outcome := idempotency_outcome_of(r, NULL);
        result := idempotency_attempt_result(r, outcome.state, outcome.replayed, contract.retention, is_owner => true);
        result.request := CASE WHEN access IN ('support', 'operate') THEN r.request END;
        result.token := CASE WHEN access IN ('use', 'operate') THEN r.token END;
        IF access = 'read' THEN
            SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL
              INTO result.response, result.sqlstate, result.message, result.detail, result.hint, result.recovery_data,
                   result.provider_key;
        END IF;
        RETURN NEXT result;
    ELSE
        -- The contract's limit on the key's length applies only to a key without a record.
        PERFORM idempotency_check_key(request_key, contract);
    END IF;
END $$;

-- find_attempt() reads the record through one of these four wrappers, which run as the owner. A SECURITY DEFINER
-- function cannot identify its caller, so each access level has a dedicated wrapper, and may execute only that wrapper.
CREATE FUNCTION @extschema@.idempotency_attempt_for_use(scope text, operation text, request_key text)
RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE plpgsql ROWS 1 @as_owner@ AS $$
BEGIN
    RETURN QUERY SELECT * FROM idempotency_find_attempt($1, $2, $3, 'use');
END $$;

CREATE FUNCTION @extschema@.idempotency_attempt_for_read(scope text, operation text, request_key text)
RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE plpgsql ROWS 1 @as_owner@ AS $$
BEGIN
    RETURN QUERY SELECT * FROM idempotency_find_attempt($1, $2, $3, 'read');
END $$;

CREATE FUNCTION @extschema@.idempotency_attempt_for_support(scope text, operation text, request_key text)
RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE plpgsql ROWS 1 @as_owner@ AS $$
BEGIN
    RETURN QUERY SELECT * FROM idempotency_find_attempt($1, $2, $3, 'support');
END $$;

CREATE FUNCTION @extschema@.idempotency_attempt_for_operate(scope text, operation text, request_key text)
RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE plpgsql ROWS 1 @as_owner@ AS $$
BEGIN
    RETURN QUERY SELECT * FROM idempotency_find_attempt($1, $2, $3, 'operate');
END $$;

-- Returns the attempt of a key, with the columns that the caller may see. It runs as the caller to find out the
-- caller's access levels, and then calls the wrapper of the level that shows the most.
CREATE FUNCTION @extschema@.find_attempt(scope text, operation text, request_key text)
RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE plpgsql ROWS 1 SET search_path FROM CURRENT AS $$
DECLARE
    result @extschema@.idempotency_attempt;
BEGIN
    IF idempotency_has_access('operate') THEN
        RETURN QUERY SELECT * FROM idempotency_attempt_for_operate(scope, operation, request_key);
    ELSIF idempotency_has_access('use') THEN
        FOR result IN SELECT * FROM idempotency_attempt_for_use(scope, operation, request_key) LOOP
            -- Access use shows the token and support shows the request, so a role with both levels sees both.
            IF idempotency_has_access('support') THEN
                result.request := (SELECT a.request
                                     FROM idempotency_attempt_for_support(scope, operation, request_key) AS a);
            END IF;
            RETURN NEXT result;
        END LOOP;
    ELSIF idempotency_has_access('support') THEN
        RETURN QUERY SELECT * FROM idempotency_attempt_for_support(scope, operation, request_key);
    ELSE
        -- For a role without any level, this call raises the error.
        RETURN QUERY SELECT * FROM idempotency_attempt_for_read(scope, operation, request_key);
    END IF;
END $$;

-- Implements abandon_request() for a key whose record is unfinished. It locks the record, and then acts on its state:
--
-- - If the record no longer exists, returns NULL, and the caller looks again.
-- - If it is no longer pending, returns its outcome.
-- - If a worker holds the lease, or the record is a reservation that was committed, raises an error.
-- - If every worker has released the attempt and none left a checkpoint, the provider was never called. Only then is
--   the attempt abandoned.
-- - Otherwise the provider may have acted, so it returns the state unknown.
CREATE FUNCTION @extschema@.idempotency_abandon_attempt(
    scope text, operation text, request_key text, bound int4, retention interval
) RETURNS @extschema@.idempotency_outcome
LANGUAGE plpgsql AS $$
DECLARE
    r idempotency_record;
    state text;
    outcome idempotency_outcome;
BEGIN
    -- The NULL token matches any worker's.
    r := idempotency_locked_attempt(bound, scope, operation, request_key, NULL);
    state := idempotency_reported_state(r.state, r.lease_until);
    -- The result, unless a branch below has another.
    outcome := idempotency_result('unknown', false, r.created_at);
    IF r.state IS NULL THEN
        RETURN NULL;
    ELSIF r.state <> 'pending' THEN
        outcome := idempotency_outcome_of(r, retention);
    ELSIF state = 'in_progress' THEN
        PERFORM idempotency_error('live_attempt');
    ELSIF r.attempt IS NULL AND r.lease_until IS NULL THEN
        -- Without a run number or a lease, this is a reservation that was committed without its response. Only an
        -- operator can find out whether its effect happened.
        PERFORM idempotency_error('committed_pending');
    ELSIF state = 'released' AND r.recovery_point IS NULL AND (
        -- Every worker has released the attempt, and the history lists all of its runs.
        WITH history AS (SELECT * FROM idempotency_history(r.scope, r.operation, r.request_key))
        SELECT count(*) >= r.attempt
               AND bool_and((h.token IN (SELECT l.token FROM history AS l WHERE l.event = 'released')) IS TRUE)
          FROM history AS h WHERE h.event IN ('begun', 'taken_over')
    ) THEN
        r.state := 'abandoned';
        r.lease_until := NULL;
        r.recovery_data := NULL;
        r.completed_at := clock_timestamp();
        PERFORM idempotency_store_attempt(r, 'abandoned');
        RETURN idempotency_result('abandoned', false, r.created_at, r.completed_at);
    END IF;
    -- Nothing was changed. Roll back this block to release the row lock, which would keep the worker from storing its
    -- result.
    RAISE SQLSTATE 'IDM01';
EXCEPTION WHEN SQLSTATE 'IDM01' THEN
    RETURN outcome;
END $$;
