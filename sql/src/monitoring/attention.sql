-- What needs an operator's attention, and how to end it. The notes at the top of views.sql apply here too.
--
-- An attempt that needs attention has one of these kinds:
--
--   unknown   it is marked as having an unknown outcome
--   stale     its lease has expired, or it was released although it may have called the provider
--   retrying  it has been run three or more times, and its client is still retrying
--   released  it is free for another run and has no outcome in doubt, but no retry came within the retention

-- Returns the statement that an operator should run next for a kind of row in idempotency_attention, or NULL if this
-- function has none. For an attempt, that is a call of reconcile_attempt() with placeholders to fill in. The verdict's
-- placeholder lists the verdicts that the kind allows.
-- Both editions.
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
                   'SELECT state, replayed FROM %s.reconcile_attempt(%L, %L, %L, verdict => %L, '
                   'response => ''the response as JSON, or NULL'', note => ''the evidence'', expected_token => ''the '
                   'token in idempotency_keys, or NULL if it has none'');',
                   c.relnamespace::regnamespace, scope, operation, request_key,
                   CASE WHEN kind = ANY (ARRAY['unknown', 'stale']) THEN 'completed, refused or retry'
                        WHEN kind = 'released' THEN 'completed, refused or abandoned'
                        ELSE 'completed or refused' END)
               WHEN kind = 'purge' THEN format(
                   'CALL %s.purge_idempotency();', c.relnamespace::regnamespace)
           END
      FROM pg_class AS c
     WHERE c.oid = '@extschema@.idempotency_record'::regclass;
END;
COMMENT ON FUNCTION @extschema@.idempotency_next_statement(text, text, text, text) IS
    'Internal: statement that idempotency_attention and explain_request() suggest';

-- Lists the attempts in state pending or unknown, and decides which of them need attention. idempotency_attention,
-- idempotency_metrics and idempotency_recoverable_attempt are built on this view, and check the user's access.
--
-- Two events settle a run: released, by which its worker declares that it did not call the provider, and
-- reconciled_retry, the verdict retry, which also settles all earlier runs.
--
-- For each record r, h summarizes the history, a derives from when the attempt is unsettled, and k classifies it.
-- Both editions.
CREATE VIEW @extschema@.idempotency_unfinished_attempt AS
    SELECT r.scope, r.operation, r.request_key, r.state, r.attempt, r.recovery_point, a.released, a.unsettled_from,
           -- The current run's worker. An entry with an empty role was added after the run had begun, and is ignored.
           (SELECT concat('role ', h.role, ', application ' || NULLIF(h.application_name, ''))
              FROM @extschema@.idempotency_attempt_history AS h
             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
               AND h.attempt = r.attempt AND h.event = ANY (ARRAY['begun', 'taken_over']) AND h.role <> ''
             ORDER BY h.happened_at DESC LIMIT 1) AS owner,
           a.released_at, k.kind,
           -- When the problem began. After several runs, that is the start of the first of them.
           LEAST(a.unsettled_from, CASE WHEN h.runs > 1 THEN h.first_at END) AS since,
           -- The history entry that reconcile_attempt() accepts as expected_token: the current run's verdict retry if
           -- it has one, and otherwise its latest entry.
           (SELECT h.entry_id
              FROM @extschema@.idempotency_attempt_history AS h
             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
               AND h.attempt = r.attempt
             ORDER BY h.event = 'reconciled_retry' DESC, h.happened_at DESC LIMIT 1) AS entry_id,
           r.created_at,
           -- When the latest run began. The subquery serves a first run, for which h does not read the history.
           COALESCE(h.last_run_at,
                    (SELECT max(h.happened_at)
                       FROM @extschema@.idempotency_attempt_history AS h
                      WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                        AND h.event = ANY (ARRAY['begun', 'taken_over'])),
                    r.created_at) AS last_run_at,
           -- Whether any run may have called the provider, even if the verdict retry has since settled it.
           a.unsettled_from IS NOT NULL OR h.all_releases < h.all_runs AS was_unsettled, c.retention
      FROM @extschema@.idempotency_record AS r
      LEFT JOIN @extschema@.operation_contract AS c ON c.operation = r.operation
     -- runs, releases and first_at cover the runs after h.reconciled, the last run with the verdict retry. The attempt
     -- number also counts the runs, in case the history was truncated.
     CROSS JOIN LATERAL (
           SELECT GREATEST(r.attempt - COALESCE(max(h.reconciled), 0),
                           count(*) FILTER (WHERE h.event = ANY (ARRAY['begun', 'taken_over'])
                                              AND h.attempt > h.reconciled)) AS runs,
                  count(*) FILTER (WHERE h.event = 'released' AND h.attempt > h.reconciled) AS releases,
                  min(h.happened_at) FILTER (WHERE h.attempt > h.reconciled) AS first_at,
                  max(h.happened_at) AS last_at,
                  -- The same counts for all runs.
                  GREATEST(r.attempt, count(*) FILTER (WHERE h.event = ANY (ARRAY['begun', 'taken_over']))) AS all_runs,
                  count(*) FILTER (WHERE h.event = 'released') AS all_releases,
                  max(h.happened_at) FILTER (WHERE h.event = ANY (ARRAY['begun', 'taken_over'])) AS last_run_at,
                  -- Citus allows only immutable functions in a and k, so the clock is read here. paused_for is the
                  -- number of seconds since the last event, and lasted_for the number from first_at to that event.
                  clock_timestamp() AS now,
                  date_part('epoch', clock_timestamp()) - date_part('epoch', max(h.happened_at)) AS paused_for,
                  date_part('epoch', max(h.happened_at))
                  - date_part('epoch', min(h.happened_at) FILTER (WHERE h.attempt > h.reconciled)) AS lasted_for
             FROM (SELECT h.event, h.attempt, h.happened_at,
                          COALESCE(max(h.attempt) FILTER (WHERE h.event = 'reconciled_retry' AND h.attempt <= r.attempt)
                                   OVER (PARTITION BY h.scope), 0) AS reconciled
                     FROM @extschema@.idempotency_attempt_history AS h
                    WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                      -- Skip the history of a first run that was not released. The metrics do not need it, and an
                      -- incident can leave many such attempts.
                      AND (r.attempt IS DISTINCT FROM 1 OR r.lease_until = '-infinity')) AS h) AS h
     CROSS JOIN LATERAL (
           SELECT r.lease_until = '-infinity' AS released,
                  CASE WHEN r.lease_until = '-infinity' THEN COALESCE(h.last_at, r.created_at) END AS released_at,
                  CASE WHEN r.lease_until <> '-infinity' THEN r.lease_until
                       -- A released attempt's outcome is unknown unless every run ended with release_attempt().
                       WHEN r.state = 'unknown' OR h.releases < h.runs THEN COALESCE(h.last_at, r.created_at)
                  END AS unsettled_from) AS a
     CROSS JOIN LATERAL (
           SELECT CASE WHEN NOT c.reconcile THEN NULL
                       WHEN r.state = 'unknown' THEN 'unknown'
                       WHEN a.unsettled_from <= h.now THEN 'stale'
                       -- The attempt has had three or more runs, and its client is still retrying. A released attempt
                       -- counts as such until its pause is longer than its retries have lasted. That covers a client
                       -- that doubles its delay, and soon ends for one that gives up.
                       WHEN h.runs > 2 AND h.first_at IS NOT NULL AND (NOT a.released OR h.paused_for < h.lasted_for)
                       THEN 'retrying'
                  END AS kind) AS k
     -- Finished records have no lease. The range excludes nothing, but makes the planner choose the partial index on
     -- lease_until even without statistics.
     WHERE r.lease_until IS NOT NULL AND r.lease_until >= '-infinity' AND r.lease_until <= 'infinity'
       AND r.state = ANY (ARRAY['pending', 'unknown'])
       -- An attempt that nobody reconciles needs no attention after its lease has ended, because the purge removes it.
       AND (c.reconcile IS NOT FALSE OR r.lease_until > now());
COMMENT ON VIEW @extschema@.idempotency_unfinished_attempt IS
    'Internal: unfinished attempts of all scopes; unsettled_from is the end of the lease or the time of the release, '
    'NULL if it was safely released; kind and since are those of idempotency_attention';

-- Lists what an operator must act on, each with a description and the statement to run next. The three branches are:
--
-- 1. Attempts that idempotency_unfinished_attempt classifies as unknown, stale or retrying. A released attempt that it
--    does not classify gets the kind released once its retention has passed.
-- 2. Prepared transactions that hold keys.
-- 3. Operations whose expired records have not been purged.
--
-- The last two belong to no scope, so they need access to all scopes.
-- Both editions.
CREATE VIEW @extschema@.idempotency_attention WITH (security_barrier) AS
    SELECT a.kind, r.scope, r.operation, r.request_key,
           CASE WHEN r.kind IS NULL THEN r.released_at + make_interval(secs => date_part('epoch', r.retention))
                ELSE r.since END AS since,
           concat(
               format(
                   CASE WHEN a.kind = 'unknown' THEN 'The outcome of attempt %s is unknown, and retries are rejected.'
                        WHEN a.kind = 'retrying' THEN 'The request is still unfinished after several retries, and has '
                                                      'reached attempt %s.'
                        WHEN a.kind = 'released' THEN 'Attempt %s was released and has not been resumed within the '
                                                      'retention.'
                        WHEN r.released THEN 'Attempt %s was released for a retry, and the provider may already '
                                             'have been called.'
                        ELSE 'The lease of attempt %s has expired: its worker may have failed before or after '
                             'it called the provider.' END,
                   r.attempt),
               -- Without a checkpoint or a known worker, the sentence is NULL, and concat() omits it.
               ' Its last checkpoint was ' || quote_literal(r.recovery_point) || '.',
               ' Its worker was ' || r.owner || '.',
               CASE a.kind WHEN 'unknown' THEN ' Ask'
                           WHEN 'retrying' THEN ' Fix the cause, or stop the retries, let the lease end, and ask'
                           ELSE ' Unless a retry finishes it, ask' END,
               ' the provider for the outcome, with the provider_key that idempotency_keys shows, and record it.'
           ) AS situation,
           -- The suggested call ends with a placeholder for expected_token. The second pattern matches that last string
           -- literal, which is replaced with the history entry that this row shows, so that the verdict fails after any
           -- later run. A first run without a history is identified only by its fencing token, which the access level
           -- read may not see. It keeps the placeholder, because the pattern ^$ matches no statement.
           regexp_replace(@extschema@.idempotency_next_statement(a.kind, r.scope, r.operation, r.request_key),
                          CASE WHEN r.entry_id IS NULL AND r.attempt = 1 AND NOT r.released THEN '^$'
                               ELSE '''[^'']*''[)];$' END,
                          quote_nullable(r.entry_id) || ');') AS next_statement
      FROM @extschema@.idempotency_unfinished_attempt AS r
     CROSS JOIN LATERAL (SELECT COALESCE(r.kind, 'released')) AS a (kind)
     -- A purge does not delete these released attempts, because their work may still have to be done.
     WHERE (r.kind IS NOT NULL OR r.released_at < @extschema@.idempotency_before(r.retention, '0'::interval))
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
    'What needs attention: attempts that are unknown, keep failing, or were released longer ago than the retention, '
    'for the scopes that the current user may read; with access to all scopes also prepared transactions that hold '
    'keys, and expired records that are not purged';
COMMENT ON COLUMN @extschema@.idempotency_attention.kind IS 'stale, retrying, unknown, released, prepared or purge';
COMMENT ON COLUMN @extschema@.idempotency_attention.since IS
    'Time since which it needs attention; a recent entry may disappear without intervention';
COMMENT ON COLUMN @extschema@.idempotency_attention.situation IS 'What has happened, and what to find out first';
COMMENT ON COLUMN @extschema@.idempotency_attention.next_statement IS 'Statement to run next';
