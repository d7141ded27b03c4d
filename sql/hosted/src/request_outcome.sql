-- The outcomes that the request functions return, and the states that they report.

-- Builds the result of a request function. code is the SQLSTATE of a refusal. The last column, expires_at, is computed
-- from the retention, and only for a request that was completed or refused.
CREATE FUNCTION @extschema@.idempotency_result(
    state text, replayed bool, created_at timestamptz, completed_at timestamptz DEFAULT NULL,
    retention interval DEFAULT NULL, response jsonb DEFAULT NULL, http_status int4 DEFAULT NULL, code text DEFAULT NULL,
    message text DEFAULT NULL, detail text DEFAULT NULL, hint text DEFAULT NULL
) RETURNS @extschema@.idempotency_outcome
LANGUAGE sql STABLE
RETURN ROW(state, replayed, response, http_status, code, message, detail, hint, created_at, completed_at,
           CASE WHEN state = ANY ('{completed,refused}') THEN @extschema@.idempotency_after(completed_at, retention) END
       )::@extschema@.idempotency_outcome;

-- Translates a record's stored state into the one that other transactions are told. Only pending is translated,
-- according to the lease: -infinity means released, a running lease means in_progress, and any other means expired.
-- That includes no lease, and one that is longer than any version could have granted, which must not block the key.
CREATE FUNCTION @extschema@.idempotency_reported_state(state text, lease_until timestamptz) RETURNS text
LANGUAGE sql
RETURN CASE WHEN state <> 'pending' THEN state
            WHEN lease_until = '-infinity' THEN 'released'
            WHEN lease_until > clock_timestamp()
                AND lease_until <= clock_timestamp() + make_interval(hours => 24 * @stored_lease_days@)
            THEN 'in_progress'
            ELSE 'expired' END;

-- Returns the state of a stored record, or raises an error if it is not valid. The extension has a CHECK constraint,
-- which this edition omits, because the server would parse and plan it again for every statement.
CREATE FUNCTION @extschema@.idempotency_checked_state(state text) RETURNS text
LANGUAGE sql
RETURN CASE WHEN state <> ALL ('{pending,completed,refused,unknown,abandoned,gone}')
            THEN @extschema@.idempotency_error('invalid_record') ELSE state END;

-- Describes the existing record r to the caller. A finished record is returned with its result, as a replay. A pending
-- one is reported as acquired if the current transaction has reserved the key or is running its effect, and otherwise
-- by the state of its lease.
CREATE FUNCTION @extschema@.idempotency_outcome_of(r @extschema@.idempotency_record, retention interval)
RETURNS @extschema@.idempotency_outcome
LANGUAGE plpgsql AS $$
BEGIN
    IF idempotency_checked_state(r.state) <> 'pending' THEN
        -- An attempt whose outcome is unknown has no result yet, so it is not reported as replayed.
        RETURN idempotency_result(r.state, r.state <> 'unknown', r.created_at, r.completed_at, retention, r.response,
                                  r.http_status, r.sqlstate, r.message, r.detail, r.hint);
    ELSIF r.attempt IS NULL AND idempotency_is_held(r.scope, r.operation, r.request_key) THEN
        RETURN idempotency_result('acquired', false, r.created_at);
    END IF;
    RETURN idempotency_result(idempotency_reported_state(r.state, r.lease_until), false, r.created_at);
END $$;
