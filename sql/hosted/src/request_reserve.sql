-- Reserving the key of a request, or replaying its result. The most frequent case is in fast_paths.sql.

-- Called when a request's key already has the record r. Raises an error if the key was abandoned or purged, or if the
-- retry's request differs from the stored one. It also rejects a record with comparison options.
CREATE FUNCTION @extschema@.idempotency_check_retry(r @extschema@.idempotency_record, request jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    unused text;
BEGIN
    IF idempotency_checked_state(r.state) IN ('abandoned', 'gone') THEN
        PERFORM idempotency_key_error(r.scope, r.operation, r.request_key, r.state);
    ELSIF r.comparison IS NOT NULL THEN
        PERFORM idempotency_error('unsupported_record');
    ELSIF r.request IS DISTINCT FROM request THEN
        unused := idempotency_key_error(r.scope, r.operation, r.request_key, 'mismatch',
                                        idempotency_mismatch_paths(r.request, request));
    END IF;
END $$;

-- Raises the error for a retry whose record r is unfinished. It never returns, and has a result type so that a CASE
-- expression can call it.
CREATE FUNCTION @extschema@.idempotency_reject_unfinished(r @extschema@.idempotency_record, is_effect bool) RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
    -- The state is acquired if this transaction holds the key. Only the state is needed, so no retention is passed.
    r.state := (idempotency_outcome_of(r, NULL)).state;
    PERFORM idempotency_key_error(r.scope, r.operation, r.request_key,
        CASE WHEN r.state = 'acquired' THEN CASE WHEN is_effect THEN 'own_effect' ELSE 'reserved_twice' END
             WHEN r.state = 'in_progress' THEN 'live_attempt'
             -- No valid lease, run number or token: this is no attempt, but a reservation or an effect that was
             -- committed without its response, so an operator must reconcile it.
             WHEN r.state = 'expired' AND r.attempt IS NULL AND r.token IS NULL THEN 'committed_pending'
             -- The attempt was released, its lease has expired, or its outcome is unknown.
             ELSE 'open_attempt' END);
END $$;

-- Acquires a key for reserve_request(), or for the effect of run_once() or run_sql_once() if is_effect is true. Returns
-- the state acquired, or the stored result if the request has already finished. Any other record raises the error that
-- explains why the key cannot be used.
CREATE FUNCTION @extschema@.idempotency_reserve(
    scope text, operation text, request_key text, request jsonb, wait_timeout interval,
    contract @extschema@.operation_contract, is_effect bool
) RETURNS @extschema@.idempotency_outcome
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    r idempotency_record;
    wait_ms int4;
    is_indexed bool;
    created_at timestamptz;
    unused text;
BEGIN
    IF NOT idempotency_is_request(scope, operation, request_key) OR request IS NULL THEN
        PERFORM idempotency_check_identity(scope, operation, request_key, contract),
                idempotency_require('request', request);
    END IF;
    wait_ms := idempotency_bound(wait_timeout, contract.wait_timeout);
    FOR round IN 1..100 LOOP
        SELECT * INTO r FROM idempotency_record AS i
         WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key;
        IF FOUND THEN
            -- This is the only replay. idempotency_check_retry() rejects every other finished record: one with a
            -- different request or with comparison rules, and an abandoned or purged key.
            IF r.state IN ('completed', 'refused') AND r.comparison IS NULL AND r.request = request THEN
                unused := idempotency_await_standbys();
                RETURN idempotency_result(r.state, true, r.created_at, r.completed_at, contract.retention, r.response,
                                          r.http_status, r.sqlstate, r.message, r.detail, r.hint);
            ELSIF idempotency_is_running(scope, operation, request_key) THEN
                PERFORM idempotency_error('own_effect');
            END IF;
            unused := idempotency_check_retry(r, request);
            PERFORM idempotency_reject_unfinished(r, is_effect);
        ELSIF NOT idempotency_admit_first_call(request_key, request, contract.operation IS NOT NULL,
                                               contract.max_key_bytes, contract.max_request_bytes) THEN
            unused := idempotency_check_first_call(operation, request_key, request, contract);
        END IF;
        -- The setting holds only one reservation. Further ones are found by an infinite lease; see transaction.sql.
        is_indexed := NOT is_effect AND idempotency_local('reservation') <> '';
        -- Update the count before the insert, because the trigger that rejects an unfinished reservation fires only if
        -- the count is set. A reservation adds 1, and an effect adds 0.
        unused := idempotency_set_local('reservations', (idempotency_reservations() + (NOT is_effect)::int4)::text);
        created_at := idempotency_insert(wait_ms, scope, operation, request_key, request,
                                         lease_until => CASE WHEN is_indexed THEN timestamptz 'infinity' END);
        IF created_at IS NULL THEN
            -- A concurrent call has inserted the key first, so undo the count.
            unused := idempotency_set_local('reservations', (idempotency_reservations() - (NOT is_effect)::int4)::text);
            CONTINUE;
        ELSIF is_effect THEN
            unused := idempotency_set_local('effects',
                idempotency_local('effects') || idempotency_entry(scope, operation, request_key, created_at));
        ELSIF NOT is_indexed THEN
            unused := idempotency_set_local('reservation',
                                            idempotency_entry(scope, operation, request_key, created_at));
        END IF;
        RETURN idempotency_result('acquired', false, created_at);
    END LOOP;
    PERFORM idempotency_error('serialization');
END $$;
