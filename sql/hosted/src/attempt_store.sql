-- Reading and changing the records of attempts. A record is changed only while its row is locked.
--
-- If a record without a run number is changed as an attempt, as after a manual INSERT, it gets the number 0, which
-- results report as NULL.

CREATE FUNCTION @extschema@.idempotency_add_history(
    scope text, operation text, request_key text, attempt int4, event text, token uuid, note text DEFAULT NULL
) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO @extschema@.idempotency_attempt_history (scope, operation, request_key, event, attempt, token, note,
                                                         role, login_role, application_name)
    VALUES (scope, operation, request_key, event, COALESCE(attempt, 0), token, note,
            idempotency_session_role(), idempotency_login_role(), current_setting('application_name'));
END $$;

-- Returns the history entries of a key's attempt, in no particular order.
CREATE FUNCTION @extschema@.idempotency_history(scope text, operation text, request_key text)
RETURNS SETOF @extschema@.idempotency_attempt_history
LANGUAGE sql STABLE AS $$
    SELECT * FROM idempotency_attempt_history AS h WHERE h.scope = $1 AND h.operation = $2 AND h.request_key = $3
$$;

-- Whether a worker's result needs an entry in the history. It does, unless the contract has "reconcile": false and the
-- attempt goes straight from its first run to its response. attempt and state are the record's values before it
-- finishes, and reconcile is NULL if the contract does not set it.
CREATE FUNCTION @extschema@.idempotency_records_finish(reconcile bool, attempt int4, state text) RETURNS bool
LANGUAGE sql IMMUTABLE
RETURN (NOT reconcile AND attempt = 1 AND state = 'pending') IS NOT TRUE;

-- Writes r, a changed copy of a locked attempt, to its record, and adds event to the history unless it is NULL. If the
-- change clears the token, the entry gets old_token.
--
-- After an event, or for any state other than pending, the transaction commits synchronously, because the caller acts
-- on the change outside the database.
CREATE FUNCTION @extschema@.idempotency_store_attempt(
    r @extschema@.idempotency_record, event text DEFAULT NULL, note text DEFAULT NULL, old_token uuid DEFAULT NULL
) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    unused text;
BEGIN
    -- With "reconcile": false, a first run writes no entry begun. Once another run can follow, that entry is needed to
    -- reject the first run's token. No run can follow a change without an event, or the worker's result.
    IF event IS NOT NULL AND event NOT IN ('completed', 'refused') THEN
        -- The contract may have changed, so only an empty history shows that the entry is missing. The role that began
        -- the run is not known, and is stored as ''.
        INSERT INTO idempotency_attempt_history (scope, operation, request_key, happened_at, event, attempt, token,
                                                 role, login_role)
        SELECT i.scope, i.operation, i.request_key, i.created_at, 'begun', 1, i.token, '', ''
          FROM idempotency_record AS i
         WHERE i.scope = r.scope AND i.operation = r.operation AND i.request_key = r.request_key
           AND i.attempt = 1 AND i.token IS NOT NULL
           AND NOT EXISTS (SELECT FROM idempotency_history(r.scope, r.operation, r.request_key));
    END IF;
    UPDATE idempotency_record AS i
       SET state = r.state, response = r.response, http_status = r.http_status, completed_at = r.completed_at,
           attempt = COALESCE(r.attempt, 0), token = r.token, lease_until = r.lease_until,
           recovery_point = r.recovery_point, recovery_data = r.recovery_data, provider_key = r.provider_key
     WHERE i.scope = r.scope AND i.operation = r.operation AND i.request_key = r.request_key;
    IF NOT FOUND THEN
        PERFORM idempotency_error('serialization');
    END IF;
    IF event IS NOT NULL THEN
        unused := idempotency_add_history(r.scope, r.operation, r.request_key, r.attempt, event,
                                          COALESCE(r.token, old_token), note);
    END IF;
    RETURN CASE WHEN event IS NOT NULL OR r.state <> 'pending' THEN idempotency_commit_synchronously() END;
END $$;

-- Waits for any transaction that is changing the record r, by locking its row. A caller that will change the record
-- passes keeps_lock. For any other caller the lock is released at once, so that it does not block the worker.
--
-- Returns whether the row is now locked, or NULL if the wait has reached bound.
CREATE FUNCTION @extschema@.idempotency_lock_attempt(
    caller_timeout text, bound int4, r @extschema@.idempotency_record, keeps_lock bool
) RETURNS bool
LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    is_limited bool := idempotency_limit_wait(bound, caller_timeout);
BEGIN
    PERFORM FROM idempotency_record AS i
     WHERE i.scope = r.scope AND i.operation = r.operation AND i.request_key = r.request_key FOR NO KEY UPDATE;
    IF NOT keeps_lock THEN
        -- Roll back this block's subtransaction, which releases the lock.
        RAISE SQLSTATE 'IDM01';
    END IF;
    RETURN FOUND;
EXCEPTION
    WHEN SQLSTATE 'IDM01' THEN
        RETURN false;
    WHEN serialization_failure THEN
        PERFORM idempotency_error('serialization');
    WHEN lock_not_available THEN
        IF NOT is_limited THEN
            RAISE;
        END IF;
        RETURN NULL;
END $$;

-- Returns the current record of a key to a function that wants to change an attempt, or a row of NULLs if there is
-- none. The record is locked if it is pending or unknown and has the given token; a NULL token matches any. The caller
-- must check the token and the state itself.
--
-- Above READ COMMITTED, the snapshot can show an outdated token, or miss the record. The function then briefly locks
-- the row or inserts the key even for a caller that cannot change the record, so that an outdated snapshot raises
-- 40001.
CREATE FUNCTION @extschema@.idempotency_locked_attempt(
    bound int4, scope text, operation text, request_key text, token uuid
) RETURNS @extschema@.idempotency_record
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    r idempotency_record;
    has_one_snapshot bool := current_setting('transaction_isolation') <> 'read committed';
    is_read_only bool := current_setting('transaction_read_only') = 'on';
    -- Whether the record exists and has the caller's token.
    may_change bool;
    is_locked bool;
BEGIN
    -- First try to lock the row without waiting, which usually succeeds and needs no subtransaction. A read-only
    -- transaction cannot lock rows. Above READ COMMITTED the lock can fail, which idempotency_lock_attempt() handles.
    IF NOT (has_one_snapshot OR is_read_only) THEN
        SELECT * INTO r FROM idempotency_record AS i
         WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key
           AND i.state IN ('pending', 'unknown') AND (token IS NULL OR i.token = token) FOR NO KEY UPDATE SKIP LOCKED;
        IF FOUND THEN
            RETURN r;
        END IF;
    END IF;
    FOR round IN 1..100 LOOP
        SELECT * INTO r FROM idempotency_record AS i
         WHERE i.scope = scope AND i.operation = operation AND i.request_key = request_key;
        may_change := FOUND AND (token IS NULL OR r.token = token) IS TRUE;
        r.state := idempotency_checked_state(r.state);
        -- No wait is needed if the previous round locked the row, if the transaction cannot lock rows, or if the
        -- attempt has finished. A caller that cannot change the record continues only to check its snapshot.
        IF is_locked OR is_read_only OR r.state NOT IN ('pending', 'unknown') OR NOT (may_change OR has_one_snapshot)
        THEN
            RETURN r;
        ELSIF NOT FOUND THEN
            -- Only reached above READ COMMITTED, where the key may have a record that the snapshot cannot see.
            PERFORM idempotency_probe(bound, scope, operation, request_key);
            RETURN r;
        END IF;
        -- Above READ COMMITTED, this also raises 40001 if the snapshot is outdated.
        is_locked := idempotency_lock_attempt(current_setting('lock_timeout'), bound, r, may_change);
        IF is_locked IS NULL THEN
            PERFORM idempotency_error('in_progress');
        ELSIF NOT may_change THEN
            RETURN r;
        END IF;
    END LOOP;
    PERFORM idempotency_error('serialization');
END $$;

-- Called by the first attempt in a database. Creates the secret from which provider keys are derived, or returns the
-- one that a concurrent call has created.
CREATE FUNCTION @extschema@.idempotency_create_secret(caller_timeout text, bound int4) RETURNS uuid
LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    -- Raise bound to at least a second: concurrent first attempts with different keys wait for each other here, and
    -- should not fail. int4larger() keeps a NULL, which means no limit.
    is_limited bool := idempotency_limit_wait(int4larger(bound, 1000), caller_timeout);
    secret uuid;
BEGIN
    INSERT INTO @extschema@.idempotency_provider_secret DEFAULT VALUES ON CONFLICT DO NOTHING;
    SELECT s.secret INTO secret FROM idempotency_provider_secret AS s;
    IF NOT FOUND THEN
        PERFORM idempotency_error('serialization');
    END IF;
    RETURN secret;
EXCEPTION WHEN lock_not_available THEN
    IF is_limited THEN
        PERFORM idempotency_error('in_progress');
    END IF;
    RAISE;
END $$;

-- Derives the idempotency key that an attempt sends to its provider, from the attempt's identity and the database's
-- secret. To get a different key, pass the previous one as replaced. If the secret does not exist yet, it is created,
-- and bound limits the wait for a concurrent creation.
CREATE FUNCTION @extschema@.idempotency_provider_key(
    bound int4, scope text, operation text, request_key text, replaced text DEFAULT NULL
) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    secret uuid;
BEGIN
    -- only_one is the primary key of the table's single row, and is always true.
    SELECT s.secret INTO secret FROM idempotency_provider_secret AS s WHERE s.only_one;
    IF NOT FOUND THEN
        secret := idempotency_create_secret(current_setting('lock_timeout'), bound);
    END IF;
    RETURN @extschema@.idempotency_derive_provider_key(secret, ARRAY[scope, operation, request_key, replaced]);
END $$;

-- Builds the result of an attempt function from the record r and the state to report. It includes the token, the
-- checkpoint and the provider key only if is_owner is true: for the current worker, for an operator, and for
-- find_attempt(), which filters them itself.
CREATE FUNCTION @extschema@.idempotency_attempt_result(
    r @extschema@.idempotency_record, state text, replayed bool, retention interval, is_owner bool
) RETURNS @extschema@.idempotency_attempt
LANGUAGE plpgsql AS $$
BEGIN
    IF NOT is_owner THEN
        r.token := NULL;
        r.recovery_point := NULL;
        r.recovery_data := NULL;
        r.provider_key := NULL;
    END IF;
    RETURN ROW(r.scope, r.operation, r.request_key, state, replayed, r.response, r.http_status, r.sqlstate, r.message,
               r.detail, r.hint, r.created_at, r.completed_at,
               -- expires_at
               CASE WHEN state IN ('completed', 'refused') THEN idempotency_after(r.completed_at, retention) END,
               -- 0 (no numbered run) and -infinity (released) are internal values.
               r.token, NULLIF(r.attempt, 0), NULLIF(r.lease_until, '-infinity'),
               -- retry_after
               CASE WHEN state = 'in_progress' THEN idempotency_time_until(r.lease_until) END,
               r.recovery_point, r.recovery_data, r.provider_key,
               -- Only a worker that is to perform the request receives it.
               CASE WHEN state = 'acquired' THEN r.request END)::idempotency_attempt;
END $$;

-- The time that remains until a deadline, or 0 if the deadline has passed, is infinite or is NULL.
CREATE FUNCTION @extschema@.idempotency_time_until(deadline timestamptz) RETURNS interval
LANGUAGE sql SET search_path FROM CURRENT
RETURN make_interval(secs => GREATEST(CASE WHEN isfinite(deadline)
                                           THEN date_part('epoch', deadline - clock_timestamp()) END, 0));

-- Makes current_request() return this attempt, by storing it as a JSON array in a transaction-local setting.
CREATE FUNCTION @extschema@.idempotency_set_current(scope text, operation text, request_key text, attempt int4)
RETURNS text
LANGUAGE sql
RETURN @extschema@.idempotency_set_local('attempt',
                                         array_to_json(ARRAY[scope, operation, request_key, attempt::text])::text);

-- Builds the result for an attempt's current worker, and makes current_request() return this attempt.
CREATE FUNCTION @extschema@.idempotency_owner_result(
    r @extschema@.idempotency_record, state text, replayed bool DEFAULT false, retention interval DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE plpgsql AS $$
DECLARE
    unused text := idempotency_set_current(r.scope, r.operation, r.request_key, r.attempt);
BEGIN
    RETURN idempotency_attempt_result(r, state, replayed, retention, is_owner => true);
END $$;

-- Whether a lease argument is valid. NULL selects the default. The lower limit, half a microsecond, admits the shortest
-- positive interval.
CREATE FUNCTION @extschema@.idempotency_is_lease(lease interval) RETURNS bool
LANGUAGE sql IMMUTABLE
RETURN lease IS NULL OR date_part('epoch', lease) BETWEEN 0.0000005 AND @max_lease_days@ * 86400;

CREATE FUNCTION @extschema@.idempotency_check_lease(lease interval) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF NOT idempotency_is_lease(lease) THEN
        PERFORM idempotency_error('lease_out_of_range');
    END IF;
END $$;

-- The end of a lease that starts now. Its length is the call's argument, or else the contract's setting, or else the
-- default, and is capped at the longest lease. It is added in seconds, so that a day is 86400 seconds in any time zone.
CREATE FUNCTION @extschema@.idempotency_lease_end(argument interval, configured interval) RETURNS timestamptz
LANGUAGE sql
RETURN clock_timestamp() + make_interval(secs => LEAST(
    date_part('epoch', COALESCE(argument, configured, '@default_lease_seconds@ seconds')), @max_lease_days@ * 86400));

CREATE FUNCTION @extschema@.idempotency_check_note(note text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF ltrim(note, E' \t\n\f\r') = '' THEN
        PERFORM idempotency_error('blank_note');
    ELSIF note IS NOT NULL THEN
        PERFORM idempotency_check_name('note', note, @max_note_bytes@);
    END IF;
END $$;

-- Returns the text by which the setting idempotency_sql.acquired lists one run of an attempt. It is unrelated to the
-- function of the same name that implements run_once().
CREATE FUNCTION @extschema@.idempotency_run(scope text, operation text, request_key text, token uuid) RETURNS text
LANGUAGE sql STABLE
RETURN array_to_json(ARRAY[scope, operation, request_key, token::text])::text;

-- Notes in the setting idempotency_sql.acquired that this transaction has begun or taken over an attempt, for
-- idempotency_require_durable(). If the history has no entry for that, pass run, from idempotency_run(), which is
-- appended to the setting. The setting starts with 'on', so that it is not empty even if it lists no run.
CREATE FUNCTION @extschema@.idempotency_note_acquired(run text DEFAULT NULL) RETURNS text
LANGUAGE sql
RETURN @extschema@.idempotency_set_local(
    'acquired', COALESCE(NULLIF(@extschema@.idempotency_local('acquired'), ''), 'on') || COALESCE(run, ''));

-- A worker must commit begin_attempt() before it calls the provider, or a crash would lose the record of that call. So
-- this function raises an error if the current transaction both began the run of r and is now ending it.
--
-- Tests that roll everything back can allow that with idempotency.transactional_tests. The transaction is then
-- prevented from committing instead.
CREATE FUNCTION @extschema@.idempotency_require_durable(r @extschema@.idempotency_record) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    -- An earlier transaction began the run if the setting does not list it and this transaction did not write its
    -- history entry. An entry without a role does not count, because idempotency_store_attempt() added it later.
    IF strpos(idempotency_local('acquired') COLLATE "C",
              idempotency_run(r.scope, r.operation, r.request_key, r.token)) = 0
       AND NOT EXISTS (SELECT FROM idempotency_attempt_history AS h
                        WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                          AND h.token = r.token AND h.event IN ('begun', 'taken_over') AND h.role <> ''
                          AND idempotency_is_own(h.xmin, h.happened_at)) THEN
        RETURN;
    ELSIF NULLIF(current_setting('idempotency.transactional_tests', true), '')::bool IS NOT TRUE THEN
        PERFORM idempotency_error('same_transaction');
    ELSIF idempotency_local('test') = '' THEN
        -- The trigger that rejects the commit has not been queued yet.
        PERFORM idempotency_prevent_commit(r, 'queued');
    END IF;
END $$;

-- Keeps a transactional test from committing. It queues the deferred trigger idempotency_test_rolled_back, by an update
-- of the record r that changes no value. Returns false if the record no longer exists.
--
-- mark is stored in the setting idempotency_sql.test, which enables the trigger. It is 'queued' at first, and the
-- statement's time when the trigger queues itself again.
CREATE FUNCTION @extschema@.idempotency_prevent_commit(r @extschema@.idempotency_record, mark text) RETURNS bool
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM idempotency_set_local('test', mark);
    SET CONSTRAINTS idempotency_test_rolled_back DEFERRED;
    UPDATE idempotency_record AS i SET request_key = i.request_key
     WHERE i.scope = r.scope AND i.operation = r.operation AND i.request_key = r.request_key;
    RETURN FOUND;
END $$;

-- The deferred trigger that rejects the commit of a transactional test. Test frameworks run SET CONSTRAINTS ALL
-- IMMEDIATE before they roll back, which also fires the trigger and must not fail. So it detects a commit in the same
-- way as idempotency_require_finished().
CREATE FUNCTION @extschema@.idempotency_require_rollback() RETURNS trigger
LANGUAGE plpgsql @as_owner@ AS $$
BEGIN
    IF idempotency_local('test') <> statement_timestamp()::text THEN
        IF idempotency_prevent_commit(NEW, statement_timestamp()::text) THEN
            RETURN NULL;
        END IF;
    END IF;
    PERFORM idempotency_error('transactional_test');
END $$;

-- idempotency_prevent_commit() queues this trigger.
CREATE CONSTRAINT TRIGGER idempotency_test_rolled_back
    AFTER UPDATE OF request_key ON @extschema@.idempotency_record DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (current_setting('idempotency_sql.test', true) <> '')
    EXECUTE FUNCTION @extschema@.idempotency_require_rollback();
ALTER TABLE @extschema@.idempotency_record ENABLE ALWAYS TRIGGER idempotency_test_rolled_back;
