-- Storing the result of a reserved request. The most frequent case is in fast_paths.sql.

-- Implements refuse_request(), and complete_request() outside its fast path: stores the result of a key that this
-- transaction has reserved, with the state completed or refused. If the transaction has already stored the same result,
-- it is returned again. A different result, a transient status, or a key without an open reservation is an error.
CREATE FUNCTION @extschema@.idempotency_finish(
    scope text, operation text, request_key text, state text, response jsonb, http_status int4
) RETURNS @extschema@.idempotency_outcome
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    -- Whether the key is the one in the setting idempotency_sql.reservation. It is then known to be valid and reserved.
    is_first bool := idempotency_has_entry(idempotency_local('reservation'), scope, operation, request_key);
    contract operation_contract;
    r idempotency_record;
    created_at timestamptz;
    completed_at timestamptz;
    unused text;
BEGIN
    SELECT * INTO contract FROM operation_contract AS c WHERE c.operation = operation;
    IF NOT is_first THEN
        -- A built-in operation is never reserved, and gets that error below.
        IF NOT (idempotency_is_request(scope, operation, request_key) OR idempotency_is_built_in(operation) IS TRUE)
        THEN
            PERFORM idempotency_check_identity(scope, operation, request_key, contract);
        END IF;
    END IF;
    IF response IS NULL OR NOT idempotency_is_status(http_status)
       OR NOT idempotency_admit_body(response, contract.max_response_bytes) THEN
        unused := idempotency_require('response', response);
        PERFORM idempotency_check_status(http_status);
        unused := idempotency_check_body('response', response, contract.max_response_bytes);
    END IF;
    IF http_status = ANY (contract.transient_statuses) THEN
        PERFORM idempotency_error('transient_response', http_status::text);
    ELSIF is_first THEN
        unused := idempotency_set_local('reservation', '');
    ELSIF idempotency_is_running(scope, operation, request_key)
          OR NOT idempotency_is_held(scope, operation, request_key) THEN
        -- The key has no open reservation; a running effect stores its own result. Look for a result that this
        -- transaction has stored.
        SELECT * INTO r FROM idempotency_record AS i
         WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key
           AND i.state IN ('completed', 'refused') AND i.attempt IS NULL AND idempotency_is_own(i.xmin, i.completed_at);
        IF (r.state, r.response, r.http_status) = (state, response, http_status) THEN
            RETURN idempotency_outcome_of(r, contract.retention);
        ELSIF FOUND THEN
            PERFORM idempotency_error('finished_differently');
        END IF;
        -- A key that is too long could not have been reserved, so report that cause first.
        PERFORM idempotency_check_key(request_key, contract);
        PERFORM idempotency_error('not_reserved');
    END IF;
    UPDATE idempotency_record AS i
       SET state = state, response = response, http_status = http_status, completed_at = clock_timestamp(),
           lease_until = NULL
     WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key AND i.state = 'pending'
       AND i.attempt IS NULL
    RETURNING i.created_at, i.completed_at INTO created_at, completed_at;
    IF NOT FOUND THEN
        PERFORM idempotency_error('record_missing');
    END IF;
    unused := idempotency_set_local('reservations', GREATEST(idempotency_reservations() - 1, 0)::text);
    RETURN idempotency_result(state, false, created_at, completed_at, contract.retention, response, http_status);
END $$;

CREATE FUNCTION @extschema@.refuse_request(
    scope text, operation text, request_key text, response jsonb, http_status int4 DEFAULT 422
) RETURNS @extschema@.idempotency_outcome
LANGUAGE plpgsql COST 1000 @as_owner@ AS $$
BEGIN
    RETURN idempotency_finish(scope, operation, request_key, 'refused', response, http_status);
END $$;

-- The form of complete_request() without a key. It stores the response of the transaction's only open reservation, and
-- raises an error if there is none or more than one.
CREATE FUNCTION @extschema@.complete_request(response jsonb, http_status int4 DEFAULT 200)
RETURNS @extschema@.idempotency_outcome
LANGUAGE plpgsql COST 1000 @as_owner@ AS $$
DECLARE
    -- The reservation's scope, operation and key, as a JSON array.
    identity pg_catalog.json;
BEGIN
    CASE idempotency_reservations()
    WHEN 1 THEN
        identity := idempotency_latest_reservation() -> 0;
    WHEN 0 THEN
        PERFORM idempotency_error('no_reservation');
    ELSE
        PERFORM idempotency_error('several_reservations');
    END CASE;
    -- NULL means that the reservation is counted, but its record was deleted or changed.
    IF identity IS NULL THEN
        PERFORM idempotency_error('record_missing');
    END IF;
    RETURN idempotency_finish(identity ->> 0, identity ->> 1, identity ->> 2, 'completed', response, http_status);
END $$;
