-- Lists the attempts that a recovery job must reconcile. The notes at the top of views.sql apply here too.

-- The attempts that a recovery job must settle, in the scopes to which the user has the access level operate. They are
-- of two sorts. An unknown or stale attempt may have called the provider. A "freed" attempt was released with no
-- unsettled run, and no retry has resumed it within the retention.
-- Both editions.
CREATE VIEW @extschema@.idempotency_recoverable_attempt WITH (security_barrier) AS
    SELECT r.scope, r.operation, r.request_key, r.created_at, r.last_run_at, r.entry_id, r.was_unsettled,
           r.unsettled_from IS NULL AS is_freed, r.attempt, r.released
      FROM @extschema@.idempotency_unfinished_attempt AS r
     -- A released attempt with a checkpoint has done part of its work, which only another run can continue.
     WHERE (r.kind = ANY (ARRAY['unknown', 'stale'])
            OR r.unsettled_from IS NULL AND r.recovery_point IS NULL
               AND r.released_at < @extschema@.idempotency_before(r.retention, '0'::interval))
       AND ((SELECT @extschema@.idempotency_has_access('operate'::text, NULL::text))
            OR @extschema@.idempotency_has_access('operate'::text, r.scope));
COMMENT ON VIEW @extschema@.idempotency_recoverable_attempt IS
    'Internal: unfinished attempts that are not in progress, for find_recoverable_attempts()';

CREATE FUNCTION @extschema@.idempotency_check_recovery(operation text, older_than interval, max_rows int4) RETURNS void
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_check_recovery_0_6';
COMMENT ON FUNCTION @extschema@.idempotency_check_recovery(text, interval, int4) IS
    'Internal: checks the arguments and the caller of find_recoverable_attempts()';

-- A recovery job calls this function to get a page of attempts, and then passes each to reconcile_attempt(). For the
-- next page, it passes the last row's scope and key as after_scope and after_key.
--
-- In the result, needs_decision means that some run may have called the provider.
--
-- For the first page, the empty strings sort before every scope and key. JIT is off, because compiling the view's many
-- expressions can take longer than reading a page.
-- Both editions.
CREATE FUNCTION @extschema@.find_recoverable_attempts(
    operation text,
    older_than interval,
    max_rows int4 DEFAULT 100,
    after_scope text DEFAULT NULL,
    after_key text DEFAULT NULL
) RETURNS TABLE (
    scope text,
    request_key text,
    provider_key text,
    request jsonb,
    created_at timestamptz,
    last_run_at timestamptz,
    expected_token uuid,
    needs_decision bool,
    is_freed bool
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 100
SET search_path = pg_catalog, pg_temp
SET jit = off
BEGIN ATOMIC
    SELECT @extschema@.idempotency_check_recovery(operation, older_than, max_rows);
    SELECT r.scope, r.request_key, a.provider_key, a.request, r.created_at, r.last_run_at,
           -- expected_token makes the verdict fail if the attempt changes first. It is a history entry or, without a
           -- history, the fencing token. find_attempt() takes a later snapshot than r, so it may see a reused key, a
           -- later run or a release. The row then gets a random token, which reconcile_attempt() rejects.
           COALESCE(r.entry_id,
                    CASE WHEN a.created_at IS DISTINCT FROM r.created_at OR a.attempt <> r.attempt
                              OR a.state = 'released' AND NOT r.released
                         THEN gen_random_uuid() ELSE a.token END),
           r.was_unsettled, r.is_freed
      FROM (SELECT r.*
              FROM @extschema@.idempotency_recoverable_attempt AS r
             WHERE r.operation = find_recoverable_attempts.operation
               AND (r.scope, r.request_key) > (COALESCE(after_scope, ''), COALESCE(after_key, ''))
               -- Compare in seconds, because subtracting a huge older_than would exceed the range of timestamptz.
               AND date_part('epoch', r.last_run_at)
                   < date_part('epoch', clock_timestamp()) - date_part('epoch', older_than)
             ORDER BY r.scope, r.request_key
             LIMIT max_rows) AS r
      -- The view omits these columns, because on Citus a role with only the access level read can query its source.
      LEFT JOIN LATERAL @extschema@.find_attempt(r.scope, r.operation, r.request_key) AS a ON true
     ORDER BY r.scope, r.request_key;
END;
COMMENT ON FUNCTION @extschema@.find_recoverable_attempts(text, interval, int4, text, text) IS
    'Returns a page of an operation''s unknown or released attempts whose latest run began more than older_than ago, '
    'ordered by scope and key; reads only. Pass expected_token to reconcile_attempt(). Errors: 22023 invalid argument, '
    '42501 no scope granted';
