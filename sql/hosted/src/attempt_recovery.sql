-- Runs that end without a response, and what later runs and recovery jobs need to know about them.

-- A worker calls this when its run has failed and the provider may have acted, as after a timeout. If the operation is
-- repeatable, a pending attempt is released for another run. Otherwise it is marked as unknown. Returns the new state.
CREATE FUNCTION @extschema@.fail_attempt(
    scope text, operation text, request_key text, token uuid, note text DEFAULT NULL, http_status int4 DEFAULT NULL,
    OUT state text
)
LANGUAGE plpgsql COST 1000 @as_owner@ AS $$
DECLARE
    contract @extschema@.operation_contract := idempotency_owner_contract(scope, operation, request_key, token);
    r @extschema@.idempotency_record;
BEGIN
    PERFORM idempotency_check_note(note);
    -- http_status is NULL if the provider did not respond. A status that is not transient is a result for the caller to
    -- store, so change nothing and return NULL.
    IF http_status IS NOT NULL AND (http_status = ANY (contract.transient_statuses)) IS NOT TRUE THEN
        PERFORM idempotency_check_status(http_status);
        RETURN;
    END IF;
    -- Wait for at least a second, because a polling retry locks the row briefly. int4larger() keeps a NULL (no limit).
    r := idempotency_locked_attempt(int4larger(idempotency_bound(NULL, contract.wait_timeout), 1000), scope, operation,
                                    request_key, token);
    IF r.token IS DISTINCT FROM token OR r.state NOT IN ('pending', 'unknown') THEN
        -- The token is old, or the attempt has finished or is missing. Only report its state.
        state := CASE WHEN r.state IS NULL THEN 'gone' ELSE idempotency_reported_state(r.state, r.lease_until) END;
    ELSIF r.state = 'pending' AND contract.repeatable THEN
        state := (idempotency_release_attempt(scope, operation, request_key, token, 'retried', note)).state;
    ELSE
        -- The second call only makes current_request() return this attempt.
        PERFORM idempotency_mark_unknown(r, note), idempotency_owner_result(r, 'unknown');
        state := 'unknown';
    END IF;
END $$;

-- Lets the worker that holds token ask whether another run may have called the provider. That is so if the token is no
-- longer current, or if the outcome of an earlier run is unknown. It takes no row lock.
CREATE FUNCTION @extschema@.attempt_may_have_acted(
    scope text, operation text, request_key text, token uuid, OUT may_have_acted bool
)
LANGUAGE plpgsql @as_owner@ AS $$
#variable_conflict use_variable
DECLARE
    r @extschema@.idempotency_record;
BEGIN
    -- This call only checks the arguments.
    PERFORM idempotency_owner_contract(scope, operation, request_key, token);
    SELECT * INTO r FROM idempotency_record AS i
     WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key;
    r.state := idempotency_checked_state(r.state);
    -- Consider only the runs before the caller's. The stored record is not changed.
    r.attempt := r.attempt - 1;
    may_have_acted := r.token IS DISTINCT FROM token OR idempotency_unsettled_from(r) IS NOT NULL;
END $$;

CREATE FUNCTION @extschema@.needs_reconciliation(operation text) RETURNS bool
LANGUAGE plpgsql @as_owner@ AS $$
#variable_conflict use_variable
BEGIN
    PERFORM idempotency_check_operation(operation);
    RETURN NOT EXISTS (SELECT FROM operation_contract AS c WHERE c.operation = operation AND NOT c.reconcile);
END $$;

-- Checks the arguments of find_recoverable_attempts(). It runs as the owner, because the caller may not execute the
-- functions that make the checks.
CREATE FUNCTION @extschema@.idempotency_check_page(operation text, older_than interval, max_rows int4) RETURNS void
LANGUAGE plpgsql @as_owner@ AS $$
BEGIN
    PERFORM idempotency_require('operation', operation), idempotency_require('older_than', older_than),
            idempotency_check_selection(max_rows, operation);
    IF older_than < interval '0' THEN
        PERFORM idempotency_error('negative_age');
    END IF;
END $$;

-- Checks the caller and the arguments of find_recoverable_attempts(). The view that it reads hides every row from a
-- role without access operate, and an empty list would suggest that nothing needs recovery. So this function makes the
-- same test, also as the caller, and raises an error.
CREATE FUNCTION @extschema@.idempotency_check_recovery(operation text, older_than interval, max_rows int4) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF NOT idempotency_has_access('operate') THEN
        PERFORM idempotency_deny(current_user);
    END IF;
    PERFORM idempotency_check_page(operation, older_than, max_rows);
END $$;
