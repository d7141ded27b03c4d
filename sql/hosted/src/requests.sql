-- Reserving, finishing, finding and abandoning requests. The most frequent calls are in fast_paths.sql.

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

-- Called when a request's key already has the record r. Raises an error if the key was abandoned or purged, or if the
-- retry's request differs from the stored one. It also rejects a record with comparison options.
CREATE FUNCTION @extschema@.idempotency_check_retry(r @extschema@.idempotency_record, request jsonb) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF idempotency_checked_state(r.state) IN ('abandoned', 'gone') THEN
        PERFORM idempotency_key_error(r.scope, r.operation, r.request_key, r.state);
    ELSIF r.comparison IS NOT NULL THEN
        PERFORM idempotency_error('unsupported_record');
    ELSIF r.request IS DISTINCT FROM request THEN
        PERFORM idempotency_key_error(r.scope, r.operation, r.request_key, 'mismatch',
                                      idempotency_mismatch_paths(r.request, request));
    END IF;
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
                RETURN idempotency_result(r.state, true, r.created_at, r.completed_at, contract.retention, r.response,
                                          r.http_status, r.sqlstate, r.message, r.detail, r.hint);
            ELSIF idempotency_is_running(scope, operation, request_key) THEN
                PERFORM idempotency_error('own_effect');
            END IF;
            PERFORM idempotency_check_retry(r, request);
            -- The request is the same, but unfinished. The state is acquired if this transaction holds the key. Only
            -- the state is needed, so no retention is passed.
            r.state := (idempotency_outcome_of(r, NULL)).state;
            PERFORM idempotency_key_error(scope, operation, request_key,
                CASE WHEN r.state = 'acquired' THEN CASE WHEN is_effect THEN 'own_effect' ELSE 'reserved_twice' END
                     WHEN r.state = 'in_progress' THEN 'live_attempt'
                     -- No valid lease, run number or token: this is no attempt, but a reservation or an effect that was
                     -- committed without its response, so an operator must reconcile it.
                     WHEN r.state = 'expired' AND r.attempt IS NULL AND r.token IS NULL THEN 'committed_pending'
                     -- The attempt was released, its lease has expired, or its outcome is unknown.
                     ELSE 'open_attempt' END);
        ELSIF NOT idempotency_admit_first_call(request_key, request, contract.operation IS NOT NULL,
                                               contract.max_key_bytes, contract.max_request_bytes) THEN
            PERFORM idempotency_check_first_call(operation, request_key, request, contract);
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
        PERFORM idempotency_require('response', response), idempotency_check_status(http_status),
                idempotency_check_body('response', response, contract.max_response_bytes);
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

-- Returns the outcome of a key, or no row if it has no record. It takes no row lock and waits for no other call.
--
-- The tables of the built-in operations lack a state column. For those, the function fills r with the state, the times
-- and any response, as if the row came from idempotency_record. Their records are finished when they are created, so
-- one time serves as both created_at and completed_at.
CREATE FUNCTION @extschema@.find_request(scope text, operation text, request_key text)
RETURNS SETOF @extschema@.idempotency_outcome
LANGUAGE plpgsql ROWS 1 @as_owner@ AS $$
#variable_conflict use_variable
DECLARE
    contract @extschema@.operation_contract;
    r @extschema@.idempotency_record;
BEGIN
    SELECT * INTO contract FROM operation_contract AS c WHERE c.operation = operation;
    IF NOT idempotency_is_request(scope, operation, request_key) THEN
        PERFORM idempotency_check_identity(scope, operation, request_key, contract, allows_built_in => true);
    END IF;
    IF NOT idempotency_is_built_in(operation) THEN
        SELECT * INTO r FROM idempotency_record AS i
         WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key;
    ELSIF operation = 'debit:v1' THEN
        SELECT s.state, d.created_at, d.created_at, CASE s.state WHEN 'completed' THEN d.response END,
               CASE s.state WHEN 'completed' THEN 200 END
          INTO r.state, r.created_at, r.completed_at, r.response, r.http_status
          FROM request_result AS d, idempotency_debit_state(d.request, d.response) AS s (state)
         WHERE d.account_id = scope::int8 AND d.operation = operation AND d.request_key = request_key;
    ELSIF operation = 'consume:v1' THEN
        SELECT @extschema@.idempotency_credit_state(p.amount), p.processed_at, p.processed_at
          INTO r.state, r.created_at, r.completed_at
          FROM processed_message AS p WHERE p.subscriber = scope AND p.message_id = request_key::uuid;
    ELSE
        SELECT @extschema@.idempotency_acceptance_state(a.message, a.comparison), a.accepted_at, a.accepted_at
          INTO r.state, r.created_at, r.completed_at
          FROM accepted_message AS a WHERE a.subscriber = scope AND a.message_id = request_key;
    END IF;
    IF FOUND THEN
        RETURN NEXT idempotency_outcome_of(r, contract.retention);
    ELSE
        -- The contract's limit on the key's length applies only to a key without a record.
        PERFORM idempotency_check_key(request_key, contract);
    END IF;
END $$;

-- A client that got no response calls this to settle whether its request was committed. If it was, the function returns
-- the stored result. Otherwise it marks the key as abandoned, so that the request is rejected if it arrives later. The
-- client acts on either result, so the transaction commits synchronously.
--
-- Each round of the loop looks up the key, and handles one of these cases:
--
-- 1. This transaction holds the key. Raise an error.
-- 2. The request has finished. Return its outcome.
-- 3. The record is unfinished. idempotency_abandon_attempt() decides whether it can be abandoned.
-- 4. There is no record. Insert one that is marked as abandoned, which waits for a concurrent request with the key. If
--    that request commits, start another round. A credit (consume:v1) has no such mark, and raises an error instead.
CREATE FUNCTION @extschema@.abandon_request(
    scope text, operation text, request_key text, wait_timeout interval DEFAULT NULL
) RETURNS @extschema@.idempotency_outcome
LANGUAGE plpgsql COST 1000 @as_owner@ AS $$
#variable_conflict use_variable
DECLARE
    contract @extschema@.operation_contract;
    outcome @extschema@.idempotency_outcome;
    wait_ms integer;
    created_at pg_catalog.timestamptz;
    completed_at pg_catalog.timestamptz;
    unused pg_catalog.text := idempotency_commit_synchronously();
BEGIN
    SELECT * INTO contract FROM operation_contract AS c WHERE c.operation = operation;
    FOR round IN 1..100 LOOP
        SELECT * INTO outcome FROM find_request(scope, operation, request_key);
        wait_ms := idempotency_bound(wait_timeout, contract.wait_timeout);
        IF outcome.state = 'acquired' OR idempotency_is_running(scope, operation, request_key) THEN
            PERFORM idempotency_error('held_by_caller');
        ELSIF outcome.replayed THEN
            -- The client acts on this result, so it must be durable. Write a WAL record, because a commit waits for
            -- earlier commits to become durable only if its transaction has written WAL. The subquery checks that the
            -- owner may execute the variant of the function that takes its content as text.
            IF NOT pg_is_in_recovery() AND EXISTS (
                   SELECT FROM pg_proc AS p
                    WHERE p.proname = 'pg_logical_emit_message' AND p.proargtypes[2] = 'text'::regtype
                      AND has_function_privilege(p.oid, 'EXECUTE')) THEN
                PERFORM pg_logical_emit_message(true, 'idempotency', '');
            END IF;
            RETURN outcome;
        ELSIF FOUND THEN
            outcome := idempotency_abandon_attempt(scope, operation, request_key, wait_ms, contract.retention);
            CONTINUE WHEN outcome IS NULL;
            RETURN outcome;
        ELSIF operation = 'consume:v1' AND round = 1 THEN
            -- A credit cannot be abandoned, but a concurrent one may still commit, so wait for it and look again. The
            -- account 0 is a placeholder in a row that is rolled back.
            PERFORM idempotency_probe(wait_ms, scope, operation, request_key, 0);
        ELSIF operation = 'consume:v1' THEN
            PERFORM idempotency_error('abandoned_credit');
        ELSIF operation = 'debit:v1' THEN
            IF NOT EXISTS (SELECT FROM account AS a WHERE a.account_id = scope::int8) THEN
                PERFORM idempotency_no_account('request_result', scope::int8);
            END IF;
            -- A JSON null as both request and response marks a debit as abandoned.
            created_at := idempotency_insert(wait_ms, scope, operation, request_key, 'null', 'null', scope::int8);
        ELSE
            -- The key is new, so it must pass the checks of a first call. It is stored without a request.
            PERFORM idempotency_check_first_call(operation, request_key, NULL, contract);
            -- For accept:v1, the last argument becomes accepted_message.comparison, where a JSON null means abandoned.
            -- An application's operation ignores it, and gets its state from the UPDATE below.
            created_at := idempotency_insert(wait_ms, scope, operation, request_key, NULL, 'null');
        END IF;
        CONTINUE WHEN created_at IS NULL;
        IF NOT idempotency_is_built_in(operation) THEN
            UPDATE idempotency_record AS i SET state = 'abandoned', completed_at = clock_timestamp()
             WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key
            RETURNING i.completed_at INTO completed_at;
            IF NOT FOUND THEN
                PERFORM idempotency_error('record_missing');
            END IF;
        END IF;
        RETURN idempotency_result('abandoned', false, created_at, COALESCE(completed_at, created_at));
    END LOOP;
    PERFORM idempotency_error('serialization');
END $$;
