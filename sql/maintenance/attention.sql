-- What needs an operator's attention, and how to end it. The notes at the top of views.sql apply here too.

CREATE FUNCTION @extschema@.idempotency_next_statement(
    kind text,
    scope text,
    operation text,
    request_key text
) RETURNS text
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT CASE
               -- This statement deliberately fails if it is run unchanged, because an operator has to find out the
               -- outcome first.
               WHEN kind = ANY (ARRAY['unknown', 'stale', 'retrying', 'released']) THEN format(
                   'SELECT state FROM %s.reconcile_attempt(%L, %L, %L, verdict => %L, '
                   'response => ''the response as JSON, or NULL'', note => ''the evidence'', expected_token => %L);',
                   c.relnamespace::regnamespace, scope, operation, request_key,
                   CASE WHEN kind = ANY (ARRAY['unknown', 'stale']) THEN 'completed, refused or retry'
                        ELSE 'completed or refused' END,
                   CASE WHEN kind = 'released'
                        THEN 'the entry_id of its last reconciled_retry in idempotency_attempt_events'
                        ELSE 'the token in idempotency_keys' END || ', or NULL if it has none')
               WHEN kind = 'purge' THEN format(
                   'CALL %s.purge_idempotency();', c.relnamespace::regnamespace)
           END
      FROM pg_class AS c
     WHERE c.oid = '@extschema@.idempotency_record'::regclass;
END;
COMMENT ON FUNCTION @extschema@.idempotency_next_statement(text, text, text, text) IS
    'Internal: statement that idempotency_attention and explain_request() suggest';

CREATE VIEW @extschema@.idempotency_unfinished_attempt AS
    SELECT a.scope, a.operation, a.request_key, a.state, a.attempt, a.recovery_point, a.released, a.unsettled_from,
           a.owner, a.released_at,
           CASE WHEN a.state = 'unknown' THEN 'unknown'
                WHEN a.unsettled_from <= clock_timestamp() THEN 'stale'
                WHEN NOT a.released AND a.attempt > 2 AND a.failing_since IS NOT NULL THEN 'retrying'
                -- Retries count as continuing until they have paused for longer than they have lasted. That covers
                -- a doubling delay, and soon ends for a client that gives up.
                WHEN date_part('epoch', clock_timestamp()) - date_part('epoch', a.released_at)
                     < date_part('epoch', a.released_at) - date_part('epoch', a.failing_since) THEN 'retrying'
           END AS kind,
           LEAST(a.unsettled_from, a.failing_since) AS since
      FROM (
    SELECT r.scope, r.operation, r.request_key, r.state, r.attempt, r.recovery_point,
           r.lease_until = '-infinity' AS released,
           CASE WHEN r.lease_until <> '-infinity' THEN r.lease_until
                -- A released attempt's outcome is in doubt unless every owner since the last reconciliation called
                -- release_attempt(). The attempt number also counts the owners, in case the history was truncated.
                ELSE (SELECT COALESCE(max(h.happened_at), r.created_at)
                        FROM (SELECT h.event, h.attempt, h.happened_at,
                                     COALESCE(max(h.attempt)
                                              FILTER (WHERE h.event = 'reconciled_retry' AND h.attempt <= r.attempt)
                                              OVER (PARTITION BY h.scope), 0) AS reconciled
                                FROM @extschema@.idempotency_attempt_history AS h
                               WHERE h.scope = r.scope AND h.operation = r.operation
                                 AND h.request_key = r.request_key) AS h
                      HAVING r.state = 'unknown'
                          OR count(*) FILTER (WHERE h.event = 'released' AND h.attempt > h.reconciled)
                             < GREATEST(r.attempt - COALESCE(max(h.reconciled), 0),
                                        count(*) FILTER (WHERE h.event = ANY (ARRAY['begun', 'taken_over'])
                                                         AND h.attempt > h.reconciled)))
           END AS unsettled_from,
           (SELECT concat('role ', h.role, ', application ' || NULLIF(h.application_name, ''))
              FROM @extschema@.idempotency_attempt_history AS h
             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
               AND h.attempt = r.attempt AND h.event = ANY (ARRAY['begun', 'taken_over'])
             ORDER BY h.happened_at DESC LIMIT 1) AS owner,
           CASE WHEN r.lease_until = '-infinity'
                THEN (SELECT COALESCE(max(h.happened_at), r.created_at)
                        FROM @extschema@.idempotency_attempt_history AS h
                       WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key)
           END AS released_at,
           -- The end of the first attempt since the last reconciliation. A takeover ends the attempt before it.
           CASE WHEN r.attempt > 1
                THEN (SELECT min(h.happened_at)
                        FROM (SELECT h.event, h.attempt, h.happened_at,
                                     COALESCE(max(h.attempt)
                                              FILTER (WHERE h.event = 'reconciled_retry' AND h.attempt <= r.attempt)
                                              OVER (PARTITION BY h.scope), 0) AS reconciled
                                FROM @extschema@.idempotency_attempt_history AS h
                               WHERE h.scope = r.scope AND h.operation = r.operation
                                 AND h.request_key = r.request_key) AS h
                       WHERE h.event <> 'begun' AND h.attempt - (h.event = 'taken_over')::int4 > h.reconciled)
           END AS failing_since
      FROM @extschema@.idempotency_record AS r
     -- Finished records have no lease. The range makes the planner choose the partial index even without statistics.
     WHERE r.lease_until IS NOT NULL AND r.lease_until >= '-infinity' AND r.lease_until <= 'infinity'
       AND r.state = ANY (ARRAY['pending', 'unknown'])
           ) AS a;
COMMENT ON VIEW @extschema@.idempotency_unfinished_attempt IS
    'Internal: pending and unknown attempts of all scopes; unsettled_from is the end of the lease or the time of the '
    'release, NULL if it was safely released; kind and since are those of idempotency_attention';

CREATE VIEW @extschema@.idempotency_attention WITH (security_barrier) AS
    SELECT r.kind, r.scope, r.operation, r.request_key, r.since,
           concat(
               format(
                   CASE WHEN r.kind = 'unknown' THEN 'The outcome of attempt %s is unknown, and retries are rejected.'
                        WHEN r.kind = 'retrying' THEN 'The request keeps being retried without an outcome, and has '
                                                      'reached attempt %s.'
                        WHEN r.released THEN 'Attempt %s was released for a retry, and the provider may already '
                                             'have been called.'
                        ELSE 'The lease of attempt %s has expired: its owner may have failed before or after '
                             'it called the provider.' END,
                   r.attempt),
               ' Its last checkpoint was ' || quote_literal(r.recovery_point) || '.',
               ' Its owner was ' || r.owner || '.',
               CASE r.kind WHEN 'unknown' THEN ' Ask'
                           WHEN 'stale' THEN ' Unless a retry finishes it, ask'
                           ELSE ' Fix the cause, or stop the retries and wait for the lease to end. Then ask' END,
               ' the provider for the outcome, with the provider_key that idempotency_keys shows, and record it.'
           ) AS situation,
           @extschema@.idempotency_next_statement(r.kind, r.scope, r.operation, r.request_key) AS next_statement
      FROM @extschema@.idempotency_unfinished_attempt AS r
     WHERE r.kind IS NOT NULL
       AND ((SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
            OR @extschema@.idempotency_has_access('read'::text, r.scope))
    UNION ALL
    -- A purge never deletes released attempts, because their work may still have to be done.
    SELECT 'released', r.scope, r.operation, r.request_key,
           r.released_at + make_interval(secs => date_part('epoch', c.retention)),
           format('Attempt %s was released and has not been resumed within the retention. Send the request again, or '
                  'record its outcome, which is refused if it was not performed.', r.attempt),
           @extschema@.idempotency_next_statement('released'::text, r.scope, r.operation, r.request_key)
      FROM @extschema@.idempotency_unfinished_attempt AS r
      JOIN @extschema@.operation_contract AS c ON c.operation = r.operation
     WHERE r.released AND r.kind IS NULL AND r.unsettled_from IS NULL
       AND r.released_at < @extschema@.idempotency_before(c.retention, '0'::interval)
       AND ((SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
            OR @extschema@.idempotency_has_access('read'::text, r.scope))
    UNION ALL
    SELECT 'prepared', NULL, NULL, NULL, p.since, p.situation, p.next_statement
      FROM @extschema@.idempotency_prepared_transaction AS p
     WHERE (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
    UNION ALL
    SELECT 'purge', NULL, e.operation, NULL, e.expired_since,
           format('About %s records have expired and are not purged.', e.expired_records),
           @extschema@.idempotency_next_statement('purge'::text, NULL::text, NULL::text, NULL::text)
      FROM @extschema@.idempotency_estimate AS e
     WHERE e.expired_records > 0
       AND (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text));
COMMENT ON VIEW @extschema@.idempotency_attention IS
    'What needs attention: attempts that are stale, keep failing, have an unknown outcome, or were released longer ago '
    'than the retention, for the scopes that the current user may read; with access to all scopes also prepared '
    'transactions that hold keys, and expired records that are not purged';
COMMENT ON COLUMN @extschema@.idempotency_attention.kind IS 'stale, retrying, unknown, released, prepared or purge';
COMMENT ON COLUMN @extschema@.idempotency_attention.since IS
    'Time since which it needs attention; a recent entry may resolve itself';
COMMENT ON COLUMN @extschema@.idempotency_attention.situation IS 'What has happened, and what to find out first';
COMMENT ON COLUMN @extschema@.idempotency_attention.next_statement IS 'Statement to run next';
