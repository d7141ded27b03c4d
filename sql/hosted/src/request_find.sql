-- Finding and abandoning requests.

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
               CASE s.state WHEN 'completed' THEN 200 WHEN 'refused' THEN 422 END,
               CASE s.state WHEN 'refused' THEN 'P0001' END, CASE s.state WHEN 'refused' THEN 'insufficient balance' END
          INTO r.state, r.created_at, r.completed_at, r.response, r.http_status, r.sqlstate, r.message
          FROM request_result AS d, idempotency_debit_state(d.request, d.response) AS s (state)
         WHERE d.account_id = scope::int8 AND d.operation = operation AND d.request_key = request_key
           AND NOT idempotency_is_hidden('account', d.account_id);
    ELSIF operation = 'consume:v1' THEN
        SELECT @extschema@.idempotency_credit_state(p.amount), p.processed_at, p.processed_at
          INTO r.state, r.created_at, r.completed_at
          FROM processed_message AS p WHERE p.subscriber = scope AND p.message_id = request_key::uuid
           AND NOT idempotency_is_hidden('account', p.account_id);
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
            -- The client acts on this result, so it must be durable, even after an asynchronous commit.
            PERFORM idempotency_write_wal();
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
            IF idempotency_is_hidden('account', scope::int8)
               OR NOT EXISTS (SELECT FROM account AS a WHERE a.account_id = scope::int8) THEN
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
