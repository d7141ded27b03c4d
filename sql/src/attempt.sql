-- The type, the history table and the functions of attempts.

-- Both editions.
CREATE TYPE @extschema@.idempotency_attempt AS (
    scope text,
    operation text,
    request_key text,
    state text,
    replayed bool,
    response jsonb,
    http_status int4,
    sqlstate text,
    message text,
    detail text,
    hint text,
    created_at timestamptz,
    completed_at timestamptz,
    expires_at timestamptz,
    token uuid,
    attempt int4,
    lease_until timestamptz,
    retry_after interval,
    recovery_point text,
    recovery_data jsonb,
    provider_key text,
    request jsonb
);

COMMENT ON TYPE @extschema@.idempotency_attempt IS
    'Result of an attempt function. Columns may be added at the end: select them by name';
COMMENT ON COLUMN @extschema@.idempotency_attempt.scope IS 'Scope of the key, such as a tenant or a customer';
COMMENT ON COLUMN @extschema@.idempotency_attempt.operation IS 'Name and version of the operation';
COMMENT ON COLUMN @extschema@.idempotency_attempt.request_key IS
    'Idempotency key that the client has chosen for the request';
COMMENT ON COLUMN @extschema@.idempotency_attempt.state IS
    'acquired: the caller performs the attempt; in_progress: another worker holds a valid lease; expired: the lease '
    'has expired, so the run may have acted; released: it has no outcome, and the next call may start another run; '
    'unknown: its outcome is unknown; completed, refused: finished; abandoned: the key was abandoned before it was '
    'used; gone: only a tombstone is left';
COMMENT ON COLUMN @extschema@.idempotency_attempt.replayed IS 'Whether the attempt had finished before this call';
COMMENT ON COLUMN @extschema@.idempotency_attempt.response IS 'Stored response';
COMMENT ON COLUMN @extschema@.idempotency_attempt.http_status IS 'HTTP status of the response, 100 to 599';
COMMENT ON COLUMN @extschema@.idempotency_attempt.sqlstate IS 'SQLSTATE, if the request was refused by an error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.message IS 'Message of that error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.detail IS 'Detail of that error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.hint IS 'Hint of that error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.created_at IS 'Time at which the first attempt began';
COMMENT ON COLUMN @extschema@.idempotency_attempt.completed_at IS 'Time at which the request was finished';
COMMENT ON COLUMN @extschema@.idempotency_attempt.expires_at IS
    'Earliest time at which the record may be purged, by the current retention of the operation; NULL means never';
COMMENT ON COLUMN @extschema@.idempotency_attempt.token IS
    'Fencing token, which the worker passes with every call; find_attempt() shows it to every role with access use '
    'or operate to the scope';
COMMENT ON COLUMN @extschema@.idempotency_attempt.attempt IS 'Number of the attempt, from 1, for display';
COMMENT ON COLUMN @extschema@.idempotency_attempt.lease_until IS 'End of the current worker''s lease';
COMMENT ON COLUMN @extschema@.idempotency_attempt.retry_after IS 'Remaining time of another worker''s lease';
COMMENT ON COLUMN @extschema@.idempotency_attempt.recovery_point IS 'Last checkpoint of the attempt';
COMMENT ON COLUMN @extschema@.idempotency_attempt.recovery_data IS
    'Data that the attempt needs to continue from its checkpoint';
COMMENT ON COLUMN @extschema@.idempotency_attempt.provider_key IS
    'Idempotency key for the external provider, the same at every retry';
COMMENT ON COLUMN @extschema@.idempotency_attempt.request IS
    'Request to perform: as passed by the caller, or as far as the contract stores it';

-- Both editions.
CREATE TABLE @extschema@.idempotency_attempt_history (
    scope text COLLATE "C" NOT NULL,
    operation text COLLATE "C" NOT NULL,
    request_key text COLLATE "C" NOT NULL,
    entry_id uuid NOT NULL DEFAULT gen_random_uuid(),
    happened_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    event text COLLATE "C" NOT NULL,
    attempt int4 NOT NULL,
    token uuid,
    note text COLLATE "C",
    role text COLLATE "C" NOT NULL,
    login_role text COLLATE "C" NOT NULL,
    application_name text COLLATE "C",
    CONSTRAINT idempotency_attempt_history_pkey PRIMARY KEY (scope, operation, request_key, entry_id)
);
SELECT pg_extension_config_dump('@extschema@.idempotency_attempt_history', '');

COMMENT ON TABLE @extschema@.idempotency_attempt_history IS
    'History of attempts at effects outside the database: what happened, and who did it';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.scope IS 'Scope of the key, such as a tenant or a customer';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.operation IS 'Name and version of the operation';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.request_key IS
    'Idempotency key that the client has chosen for the request';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.entry_id IS 'Distinguishes the entries of a key';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.happened_at IS 'Time of the event';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.event IS
    'begun, taken_over, expired, marked_unknown, released, retried, completed, refused, abandoned; by '
    'reconcile_attempt(): reconciled_completed, reconciled_refused, reconciled_retry, provider_key_replaced';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.attempt IS 'Number of the attempt, from 1';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.token IS
    'Fencing token of the attempt at that time; never issued again';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.note IS 'Note of the caller';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.role IS 'Current user';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.login_role IS 'Session user';
COMMENT ON COLUMN @extschema@.idempotency_attempt_history.application_name IS
    'Value of application_name in the session';
COMMENT ON CONSTRAINT idempotency_attempt_history_pkey ON @extschema@.idempotency_attempt_history IS
    'A key can have any number of entries';
COMMENT ON INDEX @extschema@.idempotency_attempt_history_pkey IS
    'Used to read the history of a key, and to delete it with the record';

-- Rejects every UPDATE of the history, which is an audit trail. Its rows are deleted with their record. The wording of
-- DETAIL is frozen; see idempotency_raise().
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_refuse_change() RETURNS trigger
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    -- Does not call idempotency_raise(), which the role that updates the table may not be allowed to execute.
    RAISE EXCEPTION USING ERRCODE = '55000', MESSAGE = 'the history of attempts cannot be changed',
        CONSTRAINT = 'idempotency_wrong_state', DETAIL = 'Reason: idempotency_wrong_state.',
        HINT = 'History entries can only be inserted, or deleted with their record.';
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_refuse_change() IS
    'Internal: trigger that rejects an update of idempotency_attempt_history';

CREATE TRIGGER idempotency_attempt_history_changed
    BEFORE UPDATE ON @extschema@.idempotency_attempt_history
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_refuse_change();
COMMENT ON TRIGGER idempotency_attempt_history_changed ON @extschema@.idempotency_attempt_history IS 'Rejects updates';

CREATE FUNCTION @extschema@.begin_attempt(
    scope text,
    operation text,
    request_key text,
    request jsonb,
    lease interval DEFAULT NULL,
    token uuid DEFAULT NULL,
    wait_timeout interval DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_begin_attempt_0_1';

COMMENT ON FUNCTION @extschema@.begin_attempt(text, text, text, jsonb, interval, uuid, interval) IS
    'Begins an effect outside the database, or takes it over from a worker whose lease has expired. State acquired: '
    'commit, then perform it; in_progress: another worker holds a valid lease; unknown: its outcome is unknown; '
    'otherwise the finished record is returned. Errors: 22023 invalid argument, key reused with a different request, '
    'abandoned or gone, token already used, 42501 scope not granted, 55P03 key held by another transaction';

CREATE FUNCTION @extschema@.renew_attempt(
    scope text,
    operation text,
    request_key text,
    token uuid,
    lease interval DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_renew_attempt_0_1';

COMMENT ON FUNCTION @extschema@.renew_attempt(text, text, text, uuid, interval) IS
    'Renews the lease of an attempt''s current worker (heartbeat). State acquired: continue until lease_until; '
    'unknown: report the outcome if you learn it; any other state: stop. Raises no error if the attempt has finished '
    'or was taken over. Errors: 22023 invalid argument, 42501 scope not granted';

CREATE FUNCTION @extschema@.checkpoint_attempt(
    scope text,
    operation text,
    request_key text,
    token uuid,
    recovery_point text,
    recovery_data jsonb DEFAULT NULL,
    lease interval DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_checkpoint_attempt_0_1';

COMMENT ON FUNCTION @extschema@.checkpoint_attempt(text, text, text, uuid, text, jsonb, interval) IS
    'Stores a checkpoint from which another worker can continue the attempt, in the transaction of the caller, and '
    'renews the lease. Errors: 22023 invalid argument or old token, 42501 scope not granted, 55000 the attempt has '
    'finished';

CREATE FUNCTION @extschema@.complete_attempt(
    scope text,
    operation text,
    request_key text,
    token uuid,
    response jsonb,
    http_status int4 DEFAULT 200
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_complete_attempt_0_1';

COMMENT ON FUNCTION @extschema@.complete_attempt(text, text, text, uuid, jsonb, int4) IS
    'Finishes an attempt and stores the response that retries get, in a later transaction than the one that began it; '
    'can be repeated with the same response. Errors: 22023 invalid argument or old token, 42501 scope not granted, '
    '55000 begun by this transaction, finished with a different result, or a status that is not final';

CREATE FUNCTION @extschema@.refuse_attempt(
    scope text,
    operation text,
    request_key text,
    token uuid,
    response jsonb,
    http_status int4 DEFAULT 422
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_refuse_attempt_0_1';

COMMENT ON FUNCTION @extschema@.refuse_attempt(text, text, text, uuid, jsonb, int4) IS
    'Finishes an attempt and stores a final refusal, which retries get. Errors: those of complete_attempt()';

CREATE FUNCTION @extschema@.mark_attempt_unknown(
    scope text,
    operation text,
    request_key text,
    token uuid,
    note text DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_mark_attempt_unknown_0_1';

COMMENT ON FUNCTION @extschema@.mark_attempt_unknown(text, text, text, uuid, text) IS
    'Marks an attempt as unknown: no other run starts until its worker stores the outcome or reconcile_attempt() '
    'records a verdict. Errors: 22023 invalid argument or old token, 42501 scope not granted, 55000 begun by this '
    'transaction, or the attempt has finished';

CREATE FUNCTION @extschema@.release_attempt(
    scope text,
    operation text,
    request_key text,
    token uuid,
    note text DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_release_attempt_0_1';

COMMENT ON FUNCTION @extschema@.release_attempt(text, text, text, uuid, text) IS
    'Releases an attempt of which nothing was performed: the next caller takes it over at once, and the token becomes '
    'invalid. Errors: 22023 invalid argument or old token, 42501 scope not granted, 55000 the attempt has finished, or '
    'its outcome is unknown';

CREATE FUNCTION @extschema@.retry_attempt(
    scope text,
    operation text,
    request_key text,
    token uuid,
    note text DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_retry_attempt_0_2';

COMMENT ON FUNCTION @extschema@.retry_attempt(text, text, text, uuid, text) IS
    'Releases an attempt that got no response from a provider that honours idempotency keys: the next caller takes it '
    'over with the same provider_key while it is repeatable, and the token becomes invalid. Errors: 22023 invalid '
    'argument or old token, 42501 scope not granted, 55000 the operation is not repeatable, the attempt has finished, '
    'or its outcome is unknown';

CREATE FUNCTION @extschema@.fail_attempt(
    scope text,
    operation text,
    request_key text,
    token uuid,
    note text DEFAULT NULL,
    http_status int4 DEFAULT NULL,
    OUT state text
)
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_fail_attempt_0_6';

COMMENT ON FUNCTION @extschema@.fail_attempt(text, text, text, uuid, text, int4) IS
    'Ends a run that may have acted, like retry_attempt() if the operation is repeatable and otherwise like '
    'mark_attempt_unknown(), and returns the attempt''s state. Changes nothing if the token is old or the attempt has '
    'finished. With an http_status that is not transient, changes nothing and returns NULL. Errors: 22023 invalid '
    'argument, 42501 scope not granted, 55000 begun by this transaction';

CREATE FUNCTION @extschema@.attempt_may_have_acted(
    scope text,
    operation text,
    request_key text,
    token uuid,
    OUT may_have_acted bool
)
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_attempt_may_have_acted_0_6';

COMMENT ON FUNCTION @extschema@.attempt_may_have_acted(text, text, text, uuid) IS
    'Returns whether another run than the token''s may have called the provider: the outcome of an earlier run is '
    'unknown, or the token is old; reads only and never waits. Errors: 22023 invalid argument, 42501 scope not granted';

CREATE FUNCTION @extschema@.needs_reconciliation(operation text) RETURNS bool
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_needs_reconciliation_0_7';

COMMENT ON FUNCTION @extschema@.needs_reconciliation(text) IS
    'Returns the setting reconcile of an operation: whether an attempt with an unknown outcome waits for a verdict, '
    'instead of expiring; reads only and never waits. Errors: 22023 invalid argument, 42501 no scope granted';

CREATE FUNCTION @extschema@.find_attempt(
    scope text,
    operation text,
    request_key text
) RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE ROWS 1
AS 'MODULE_PATHNAME', 'idempotency_find_attempt_0_1';

COMMENT ON FUNCTION @extschema@.find_attempt(text, text, text) IS
    'Returns an attempt, or no row if there is none; reads only and never waits. Only access support and operate show '
    'the request. Access support hides the token; access read also hides the response, the recovery data and the '
    'provider key. Errors: 22023 invalid argument, 42501 scope not granted';

CREATE FUNCTION @extschema@.reconcile_attempt(
    scope text,
    operation text,
    request_key text,
    verdict text,
    note text,
    response jsonb DEFAULT NULL,
    http_status int4 DEFAULT NULL,
    expected_token uuid DEFAULT NULL,
    new_provider_key bool DEFAULT false
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_reconcile_attempt_0_1';

COMMENT ON FUNCTION @extschema@.reconcile_attempt(text, text, text, text, text, jsonb, int4, uuid, bool) IS
    'Records a verdict on an attempt that is unknown or released, or whose lease has expired: completed, refused, or '
    'retry, which permits one more acquisition; abandoned cancels a released attempt that is known to have had no '
    'effect. To replace the verdict retry, pass its entry_id as expected_token. Errors: 22023 invalid argument, or not '
    'the expected attempt, 42501 scope not granted, 55000 the attempt''s lease has not expired, it cannot be '
    'abandoned, or it was reconciled with a different result';

CREATE FUNCTION @extschema@.claim_stale_attempts(
    max_rows int4,
    operation text DEFAULT NULL,
    lease interval DEFAULT NULL
) RETURNS SETOF @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 ROWS 100
AS 'MODULE_PATHNAME', 'idempotency_claim_stale_attempts_0_1';

COMMENT ON FUNCTION @extschema@.claim_stale_attempts(int4, text, interval) IS
    'Takes over attempts that were released or whose lease has expired, skipping locked rows; an attempt that may have '
    'acted and is not repeatable gets the state unknown. Errors: 22023 invalid argument, 42501 no scope granted';
