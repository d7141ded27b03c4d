-- Acquiring a key. The primary key arbitrates: only the call that inserts the record performs the effect. The insert
-- waits for a transaction that holds the key, and lock_timeout limits that wait.

-- Converts the value of a timeout setting to milliseconds. A number without a unit is taken as milliseconds.
CREATE FUNCTION @extschema@.idempotency_milliseconds(setting text) RETURNS float8
LANGUAGE sql STABLE
RETURN date_part('epoch',
                 (setting || CASE WHEN ltrim(setting, ' +-.0123456789') = '' THEN ' ms' ELSE '' END)::interval) * 1000;

-- The part of idempotency_bound() that is not inlined. Converts wait_timeout to milliseconds, or the setting
-- idempotency.wait_timeout if the argument is NULL. Returns NULL, for no timeout, if the setting is negative or the
-- value exceeds 2147483647, the largest lock_timeout.
CREATE FUNCTION @extschema@.idempotency_parse_bound(wait_timeout interval) RETURNS int4
LANGUAGE plpgsql AS $$
DECLARE
    milliseconds float8 := date_part('epoch', wait_timeout) * 1000;
    setting text;
BEGIN
    IF milliseconds < 0 THEN
        PERFORM idempotency_error('negative_wait');
    ELSIF milliseconds IS NULL THEN
        setting := current_setting('idempotency.wait_timeout');
        milliseconds := idempotency_milliseconds(setting);
    END IF;
    -- Return at least 1, because a lock_timeout of 0 would wait indefinitely.
    RETURN CASE WHEN milliseconds BETWEEN 0 AND 2147483647 THEN GREATEST(milliseconds::int4, 1) END;
END $$;

-- The longest wait for a key in milliseconds, or NULL for no limit. It is taken from the call's argument, or else from
-- the contract's setting (configured), or else from idempotency.wait_timeout.
--
-- The HTTP routes of the client packages pass 0, so that case needs no PL/pgSQL call. It becomes 1 ms, because a
-- lock_timeout of 0 means no limit.
CREATE FUNCTION @extschema@.idempotency_bound(argument interval, configured interval) RETURNS int4
LANGUAGE sql
RETURN CASE WHEN date_part('epoch', argument) = 0 THEN 1
            WHEN COALESCE(argument, configured) IS NOT NULL OR current_setting('idempotency.wait_timeout', true) <> ''
            THEN @extschema@.idempotency_parse_bound(COALESCE(argument, configured)) END;

-- Limits the lock waits that follow to bound milliseconds, by setting lock_timeout, and returns true. If bound is NULL,
-- or caller_timeout is at least as strict, it applies the caller's value instead, and returns false. The result thus
-- says whether a timeout is due to bound.
--
-- The calling function must have a SET clause for lock_timeout, which restores the caller's value. set_config() never
-- returns NULL, so each RETURN both sets the value and yields a constant, which saves a statement.
CREATE FUNCTION @extschema@.idempotency_limit_wait(bound int4, caller_timeout text) RETURNS bool
LANGUAGE plpgsql AS $$
BEGIN
    IF caller_timeout <> '0' OR bound IS NULL THEN
        IF bound IS NULL OR idempotency_milliseconds(caller_timeout) <= bound THEN
            RETURN set_config('lock_timeout', caller_timeout, true) IS NULL;
        END IF;
    END IF;
    RETURN set_config('lock_timeout', bound::text, true) IS NOT NULL;
END $$;

-- Decides what follows when an insert into table_name fails with lock_not_available. context is the error's context,
-- bound is the timeout that applied in milliseconds, and started_at is the time of the first try.
--
-- - If the insert was waiting for the key, raises "in progress". In any language, only that wait adds a context line
--   with both a row position and the table's name.
-- - Other waits, as for the account or for extending the table, must not end the call, so it returns the timeout for
--   another try. The timeout doubles, so that deadlock detection and the caller's lock_timeout apply eventually.
-- - If the error came too early to be a timeout, as with NOWAIT in a trigger, returns NULL.
CREATE FUNCTION @extschema@.idempotency_next_bound(bound int4, started_at timestamptz, context text, table_name text)
RETURNS int4
LANGUAGE plpgsql AS $$
BEGIN
    -- Remove the lines from the insert or its function onward, which quote the caller's statements.
    context := regexp_replace(context COLLATE "C", '(INSERT INTO|idempotency_insert).*', '');
    IF EXISTS (SELECT FROM string_to_table(context COLLATE "C", E'\n') AS line
                -- The pattern matches a row position, such as (0,1).
                WHERE line ~ '[0-9], ?[0-9]' AND strpos(line, table_name) > 0) THEN
        PERFORM idempotency_error('in_progress');
    END IF;
    -- LEAST keeps the doubled value within an int4.
    RETURN CASE WHEN clock_timestamp() - started_at >= bound * interval '1 ms' THEN LEAST(bound, 1000000000) * 2 END;
END $$;

-- Inserts the record of a key into the table of its operation. Returns its creation time, or NULL if the key exists. If
-- another transaction is inserting the same key, the insert waits for it, for up to bound milliseconds unless that is
-- NULL. The other arguments depend on the operation:
--
--   user-defined   idempotency_record   an attempt passes lease_until, token and provider_key, and starts at run 1
--   accept:v1      accepted_message     extra is the column comparison
--   debit:v1       request_result       account_id replaces scope, and extra is the response
--   consume:v1     processed_message    account_id and amount describe the credit
--
-- Every ON CONFLICT on a record table names the key's columns, so that the call fails (42P10) if they are no longer
-- unique. With the constraint's name, a key that has gained a time column would admit duplicates. The columns are
-- qualified, because the arguments have the same names.
CREATE FUNCTION @extschema@.idempotency_insert(
    bound int4, scope text, operation text, request_key text, request jsonb, extra jsonb DEFAULT NULL,
    account_id int8 DEFAULT NULL, amount int8 DEFAULT NULL, lease_until timestamptz DEFAULT NULL,
    token uuid DEFAULT NULL, provider_key text DEFAULT NULL, OUT created_at timestamptz
)
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    unused text;
BEGIN
    IF bound IS NOT NULL THEN
        -- That function sets the timeout, and calls this one again without a bound.
        created_at := idempotency_insert_within(current_setting('lock_timeout'), bound, scope, operation, request_key,
                                                request, extra, account_id, amount, lease_until, token, provider_key);
    ELSIF NOT idempotency_is_built_in(operation) THEN
        INSERT INTO idempotency_record AS r
               (scope, operation, request_key, request, attempt, lease_until, token, provider_key)
        VALUES (scope, operation, request_key, request, CASE WHEN token IS NOT NULL THEN 1 END, lease_until, token,
                provider_key)
            ON CONFLICT ((r.scope), (r.operation), (r.request_key)) DO NOTHING RETURNING r.created_at INTO created_at;
        unused := idempotency_check_triggers('idempotency_record', 'idempotency_attempt_history');
    -- accept:v1 is the only built-in operation without an account.
    ELSIF account_id IS NULL THEN
        INSERT INTO @extschema@.accepted_message AS r (subscriber, message_id, message, comparison)
        VALUES (scope, request_key, request, extra)
            ON CONFLICT ((r.subscriber), (r.message_id)) DO NOTHING RETURNING r.accepted_at INTO created_at;
        unused := idempotency_check_triggers('accepted_message');
    ELSIF operation = 'debit:v1' THEN
        INSERT INTO @extschema@.request_result AS r (account_id, operation, request_key, request, response)
        VALUES (account_id, operation, request_key, request, extra)
            ON CONFLICT ((r.account_id), (r.operation), (r.request_key)) DO NOTHING
            RETURNING r.created_at INTO created_at;
        unused := idempotency_check_triggers('request_result');
    ELSE
        INSERT INTO @extschema@.processed_message AS r (subscriber, message_id, account_id, amount, message)
        VALUES (scope, request_key::uuid, account_id, amount, request)
            ON CONFLICT ((r.subscriber), (r.message_id)) DO NOTHING RETURNING r.processed_at INTO created_at;
        unused := idempotency_check_triggers('processed_message');
    END IF;
END $$;

-- Runs idempotency_insert() with a lock timeout of bound milliseconds. After a timeout, idempotency_next_bound() raises
-- "in progress" if the wait was for the key, and otherwise gives a longer timeout for another try.
--
-- This is a separate function, so that a call without a timeout needs neither a SET clause nor a subtransaction.
CREATE FUNCTION @extschema@.idempotency_insert_within(
    caller_timeout text, bound int4, scope text, operation text, request_key text, request jsonb, extra jsonb,
    account_id int8, amount int8, lease_until timestamptz, token uuid, provider_key text
) RETURNS timestamptz
LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    started_at timestamptz := clock_timestamp();
    is_limited bool;
    context text;
BEGIN
    LOOP
        BEGIN
            is_limited := idempotency_limit_wait(bound, caller_timeout);
            -- The timeout is set now, so the NULL bound makes that function insert directly.
            RETURN idempotency_insert(NULL, scope, operation, request_key, request, extra, account_id, amount,
                                      lease_until, token, provider_key);
        EXCEPTION WHEN lock_not_available THEN
            GET STACKED DIAGNOSTICS context = PG_EXCEPTION_CONTEXT;
            bound := CASE WHEN is_limited THEN idempotency_next_bound(bound, started_at, context,
                CASE operation WHEN 'debit:v1' THEN 'request_result' WHEN 'consume:v1' THEN 'processed_message'
                               WHEN 'accept:v1' THEN 'accepted_message' ELSE 'idempotency_record' END) END;
            -- NULL means that the error is due to the caller's lock_timeout or to a NOWAIT, so it passes through.
            IF bound IS NULL THEN
                RAISE;
            END IF;
        END;
    END LOOP;
END $$;

-- Waits for up to bound milliseconds for a transaction that is inserting a key, by inserting the same key and rolling
-- back. Above READ COMMITTED, raises 40001 if the key has a record that the snapshot cannot see.
--
-- A foreign key violation is ignored, because the probe for a credit names an account that need not exist.
CREATE FUNCTION @extschema@.idempotency_probe(
    bound int4, scope text, operation text, request_key text, account_id int8 DEFAULT NULL
) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    -- The row is rolled back, so it needs no request.
    PERFORM idempotency_insert(bound, scope, operation, request_key, NULL, account_id => account_id);
    RAISE SQLSTATE 'IDM01';
EXCEPTION WHEN SQLSTATE 'IDM01' OR foreign_key_violation THEN
    RETURN;
END $$;
