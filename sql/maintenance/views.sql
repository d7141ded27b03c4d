-- Views for monitoring: all keys, estimated sizes, and records that need attention.
--
-- A view reads the tables with its owner's privileges, but calls functions as the current user, so those functions
-- decide which rows the user sees. On Citus, idempotency_distribute_views() redefines the views.

CREATE FUNCTION @extschema@.idempotency_has_access(
    access text,
    scope text DEFAULT NULL
) RETURNS bool
LANGUAGE c STABLE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_has_access_0_1';
COMMENT ON FUNCTION @extschema@.idempotency_has_access(text, text) IS
    'Internal: whether the current user was granted an access to a scope, or to every scope if none is given, for the '
    'views';

CREATE FUNCTION @extschema@.idempotency_sees_account(account_id int8) RETURNS bool
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT EXISTS (SELECT FROM @extschema@.account AS a WHERE a.account_id = idempotency_sees_account.account_id);
END;
COMMENT ON FUNCTION @extschema@.idempotency_sees_account(int8) IS
    'Internal: whether row security lets the current user see an account, for the views';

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
               WHEN kind = 'unknown' THEN format(
                   'SELECT state FROM %s.reconcile_attempt(%L, %L, %L, verdict => ''completed, refused or retry'', '
                   'response => ''the response as JSON, or NULL'', note => ''the evidence'', expected_token => ''the '
                   'token in idempotency_keys, or NULL if it has none'');',
                   c.relnamespace::regnamespace, scope, operation, request_key)
               -- Suggest only a lookup, because only the worker that will perform the attempt should take it over.
               WHEN kind = 'stale' OR kind = 'released' THEN format(
                   'SELECT * FROM %s.find_attempt(%L, %L, %L);',
                   c.relnamespace::regnamespace, scope, operation, request_key)
               WHEN kind = 'purge' THEN format(
                   'CALL %s.purge_idempotency();', c.relnamespace::regnamespace)
           END
      FROM pg_class AS c
     WHERE c.oid = '@extschema@.idempotency_record'::regclass;
END;
COMMENT ON FUNCTION @extschema@.idempotency_next_statement(text, text, text, text) IS
    'Internal: statement that idempotency_attention and explain_request() suggest';

CREATE VIEW @extschema@.idempotency_keys WITH (security_barrier) AS
    SELECT k.scope, k.operation, k.request_key, k.state, k.created_at, k.completed_at,
           CASE WHEN k.state = ANY (ARRAY['completed', 'refused'])
                     AND date_part('epoch', c.retention) > 0 AND date_part('epoch', c.retention) < 9.2e12::float8
                THEN k.completed_at + make_interval(secs => date_part('epoch', c.retention))
           END AS expires_at,
           k.http_status, k.sqlstate, k.attempt, k.lease_until, k.recovery_point,
           CASE WHEN s.supports THEN k.request END AS request,
           CASE WHEN s.supports THEN k.response END AS response,
           CASE WHEN s.supports THEN k.message END AS message,
           CASE WHEN s.supports THEN k.detail END AS detail,
           CASE WHEN s.supports THEN k.hint END AS hint,
           CASE WHEN o.operates THEN k.token END AS token,
           CASE WHEN s.supports THEN k.recovery_data END AS recovery_data,
           CASE WHEN s.supports THEN k.provider_key END AS provider_key
      FROM (SELECT r.scope, r.operation, r.request_key, r.state, r.created_at, r.completed_at, r.http_status,
                   r.sqlstate, r.attempt, r.lease_until, r.recovery_point, r.request, r.response, r.message, r.detail,
                   r.hint, r.token, r.recovery_data, r.provider_key
              FROM @extschema@.idempotency_record AS r
            UNION ALL
            SELECT r.account_id::text COLLATE "C", 'debit:v1'::text COLLATE "C", r.request_key,
                   s.state COLLATE "C", r.created_at,
                   CASE WHEN s.state <> 'pending' THEN r.created_at END,
                   CASE WHEN s.state = 'completed' THEN 200 END, NULL,
                   NULL, NULL, NULL,
                   CASE WHEN s.state = ANY (ARRAY['pending', 'completed']) THEN r.request END,
                   CASE WHEN s.state = 'completed' THEN r.response END,
                   NULL, NULL, NULL, NULL, NULL, NULL
              FROM @extschema@.request_result AS r
             CROSS JOIN LATERAL (SELECT @extschema@.idempotency_debit_state(r.request, r.response)) AS s (state)
             WHERE NOT (SELECT row_security_active('@extschema@.account'::regclass::oid))
                OR @extschema@.idempotency_sees_account(r.account_id)
            UNION ALL
            SELECT r.subscriber, 'consume:v1'::text COLLATE "C", r.message_id::text COLLATE "C",
                   @extschema@.idempotency_credit_state(r.amount) COLLATE "C", r.processed_at, r.processed_at,
                   NULL, NULL, NULL, NULL, NULL,
                   jsonb_build_object('account_id', r.account_id, 'amount', r.amount, 'message', r.message),
                   NULL, NULL, NULL, NULL, NULL, NULL, NULL
              FROM @extschema@.processed_message AS r
             WHERE NOT (SELECT row_security_active('@extschema@.account'::regclass::oid))
                OR @extschema@.idempotency_sees_account(r.account_id)
            UNION ALL
            SELECT r.subscriber, 'accept:v1'::text COLLATE "C", r.message_id,
                   s.state COLLATE "C", r.accepted_at, r.accepted_at,
                   NULL, NULL, NULL, NULL, NULL,
                   CASE WHEN s.state = 'completed' THEN r.message END,
                   NULL, NULL, NULL, NULL, NULL, NULL, NULL
              FROM @extschema@.accepted_message AS r
             CROSS JOIN LATERAL (SELECT @extschema@.idempotency_acceptance_state(r.message, r.comparison)) AS s (state)
           ) AS k
      LEFT JOIN @extschema@.operation_contract AS c ON c.operation = k.operation
     CROSS JOIN LATERAL (SELECT (SELECT @extschema@.idempotency_has_access('operate'::text, NULL::text))
                                OR @extschema@.idempotency_has_access('operate'::text, k.scope)) AS o (operates)
     -- Check the access level support only once it has been granted, because sessions that began before the update to
     -- 0.2.0 do not recognize it.
     CROSS JOIN LATERAL (SELECT CASE WHEN o.operates THEN true
                                     WHEN EXISTS (SELECT FROM @extschema@.idempotency_grant AS g
                                                   WHERE g.access = 'support')
                                     THEN (SELECT @extschema@.idempotency_has_access('support'::text, NULL::text))
                                          OR @extschema@.idempotency_has_access('support'::text, k.scope)
                                END) AS s (supports)
     WHERE (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
        OR @extschema@.idempotency_has_access('read'::text, k.scope);
COMMENT ON VIEW @extschema@.idempotency_keys IS
    'Keys of all tables, for the scopes that the current user may read. Requests and responses are NULL without '
    'access support or operate, tokens without operate. For a single key use explain_request(), which needs no scan';

-- Reads a repeatable sample of at most 8 MiB per table, so that the cost does not grow with the tables. The planner
-- would assume a tenth of each table and thousands of operations, and JIT compilation would then take longer than the
-- query. The LIMIT clauses, which no sample reaches, and the array of groups keep its cost estimate low.
CREATE VIEW @extschema@.idempotency_estimate WITH (security_barrier) AS
    WITH sample (relation, operation, state, completed_at, writer, size, attempts) AS (
        (SELECT '@extschema@.idempotency_record'::regclass, s.operation, s.state, s.completed_at, s.xmin,
                100 + COALESCE(pg_column_size(s.request), 0) + COALESCE(pg_column_size(s.response), 0), s.attempt
           FROM @extschema@.idempotency_record AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.idempotency_record'))))
                REPEATABLE (1) LIMIT 200000)
        UNION ALL
        (SELECT '@extschema@.request_result'::regclass, s.operation,
                @extschema@.idempotency_debit_state(s.request, s.response), s.created_at, s.xmin, 1, NULL
           FROM @extschema@.request_result AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.request_result'))))
                REPEATABLE (1) LIMIT 200000)
        UNION ALL
        (SELECT '@extschema@.processed_message'::regclass, 'consume:v1'::text COLLATE "C",
                @extschema@.idempotency_credit_state(s.amount), s.processed_at, s.xmin, 1, NULL
           FROM @extschema@.processed_message AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.processed_message'))))
                REPEATABLE (1) LIMIT 200000)
        UNION ALL
        (SELECT '@extschema@.accepted_message'::regclass, 'accept:v1'::text COLLATE "C",
                @extschema@.idempotency_acceptance_state(s.message, s.comparison), s.accepted_at, s.xmin, 1, NULL
           FROM @extschema@.accepted_message AS s TABLESAMPLE system
                (LEAST(100, 838860800.0 / GREATEST(1, pg_relation_size('@extschema@.accepted_message'))))
                REPEATABLE (1) LIMIT 200000)
    ), expiry AS MATERIALIZED (
        SELECT c.operation, @extschema@.idempotency_before(c.retention, '0'::interval) AS expired_before,
               @extschema@.idempotency_before(c.retention, c.tombstone_retention) AS forgotten_before
          FROM @extschema@.operation_contract AS c
         WHERE c.retention IS NOT NULL
    ), late AS NOT MATERIALIZED (
        -- The SQL edition's table lacks the last two columns, so there the names refer to the NULLs.
        SELECT l.*
          FROM (SELECT NULL::timestamptz, NULL::bool) AS absent (started_at, ignores_range),
               LATERAL (SELECT transaction_id, last_transaction_id, seen_at, started_at, ignores_range
                          FROM @extschema@.idempotency_late_transaction) AS l
    )
    SELECT g.operation,
           round(g.records * w.weight)::int8 AS records,
           round(d.records * w.weight)::int8 AS expired_records,
           clock_timestamp() - make_interval(secs => date_part('epoch', d.overdue)) AS expired_since,
           -- The late transactions are divided among the tables in proportion to their heaps.
           ((pg_total_relation_size(g.relation)
             + (SELECT pg_total_relation_size('@extschema@.idempotency_late_transaction'))::numeric
               * pg_relation_size(g.relation)
               / (SELECT GREATEST(1, sum(pg_relation_size(t.relation)))
                    FROM (SELECT DISTINCT s.relation FROM sample AS s) AS t))
            * g.size / sum(g.size) OVER (PARTITION BY g.relation)
            + COALESCE((SELECT pg_total_relation_size('@extschema@.idempotency_attempt_history'))::numeric
                       * g.attempts / NULLIF(sum(g.attempts) OVER (), 0), 0))::int8 AS size_bytes
      FROM unnest(ARRAY(
               SELECT ROW(s.relation, s.operation, count(*), sum(s.size), sum(s.attempts),
                          array_agg(s.state) FILTER (WHERE s.completed_at < e.expired_before),
                          array_agg(s.completed_at) FILTER (WHERE s.completed_at < e.expired_before),
                          array_agg(s.writer) FILTER (WHERE s.completed_at < e.expired_before))
                 FROM sample AS s LEFT JOIN expiry AS e ON e.operation = s.operation
                GROUP BY s.relation, s.operation))
           AS g (relation regclass, operation text COLLATE "C", records int8, size int8, attempts int8,
                 states text[], times timestamptz[], writers xid[])
      LEFT JOIN expiry AS e ON e.operation = g.operation
     CROSS JOIN GREATEST(1, pg_relation_size(g.relation) / 8388608.0) AS w (weight)
     CROSS JOIN LATERAL (
           SELECT count(*), max(CASE WHEN NOT isfinite(f.completed_at) THEN clock_timestamp() - e.expired_before
                                     WHEN f.state = 'gone' THEN e.forgotten_before - f.completed_at
                                     ELSE e.expired_before - f.completed_at END)
             -- As in a purge, retention counts from a late transaction's commit, by the rule of
             -- idempotency_visible_at(), which readers may not call. A tombstone already has that time.
             FROM (SELECT r.state, CASE WHEN r.state = 'gone' THEN r.completed_at ELSE GREATEST(r.completed_at,
                              -- Skip commit timestamps on a standby, where they depend on the primary's setting.
                              CASE WHEN (SELECT current_setting('track_commit_timestamp')::bool
                                            AND NOT pg_is_in_recovery())
                                   THEN pg_xact_commit_timestamp(r.writer) END,
                              CASE WHEN EXISTS (SELECT FROM @extschema@.idempotency_late_transaction)
                                   THEN (SELECT max(COALESCE(l.seen_at, 'infinity'))
                                           FROM late AS l
                                          WHERE l.started_at IS NOT NULL
                                                AND tstzrange(LEAST(l.started_at, l.seen_at), l.seen_at)
                                                    @> r.completed_at
                                             OR l.transaction_id = r.writer
                                             OR l.ignores_range IS NOT TRUE AND l.last_transaction_id IS NOT NULL
                                                AND int8range(l.transaction_id::text::int8,
                                                              l.last_transaction_id::text::int8, '[]')
                                                    @> r.writer::text::int8) END) END
                     FROM unnest(g.states, g.times, g.writers) AS r (state, completed_at, writer)
                   OFFSET 0) AS f (state, completed_at)
            WHERE @extschema@.idempotency_fate(f.state, f.completed_at, e.expired_before,
                                               e.forgotten_before) IS NOT NULL
           ) AS d (records, overdue)
     WHERE (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text));
COMMENT ON VIEW @extschema@.idempotency_estimate IS
    'Estimated number, size and expired records of each operation, from a sample; used by idempotency_attention and '
    'idempotency_metrics';

CREATE VIEW @extschema@.idempotency_unfinished_attempt AS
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
           END AS released_at
      FROM @extschema@.idempotency_record AS r
     -- Finished records have no lease. The range makes the planner choose the partial index even without statistics.
     WHERE r.lease_until IS NOT NULL AND r.lease_until >= '-infinity' AND r.lease_until <= 'infinity'
       AND r.state = ANY (ARRAY['pending', 'unknown']);
COMMENT ON VIEW @extschema@.idempotency_unfinished_attempt IS
    'Internal: pending and unknown attempts of all scopes; unsettled_from is the time from which an attempt needs '
    'attention, NULL if it was safely released';

CREATE VIEW @extschema@.idempotency_attention WITH (security_barrier) AS
    SELECT a.kind, r.scope, r.operation, r.request_key, r.unsettled_from AS since,
           concat(
               format(
                   CASE WHEN a.kind = 'unknown' THEN 'The outcome of attempt %s is unknown, and retries are rejected.'
                        WHEN r.released THEN 'Attempt %s was released for a retry, and the provider may already '
                                             'have been called.'
                        ELSE 'The lease of attempt %s has expired: its owner may have failed before or after '
                             'it called the provider.' END,
                   r.attempt),
               ' Its last checkpoint was ' || quote_literal(r.recovery_point) || '.',
               ' Its owner was ' || r.owner || '.',
               CASE WHEN a.kind = 'unknown'
                    THEN ' Ask the provider for the outcome, with the provider_key that idempotency_keys shows, '
                         'and record it.'
                    ELSE ' Check that a worker is calling claim_stale_attempts().' END
           ) AS situation,
           @extschema@.idempotency_next_statement(a.kind, r.scope, r.operation, r.request_key) AS next_statement
      FROM @extschema@.idempotency_unfinished_attempt AS r
     CROSS JOIN LATERAL (SELECT CASE WHEN r.state = 'unknown' THEN 'unknown' ELSE 'stale' END) AS a (kind)
     WHERE (r.state = 'unknown' OR r.unsettled_from <= clock_timestamp())
       AND ((SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
            OR @extschema@.idempotency_has_access('read'::text, r.scope))
    UNION ALL
    -- A purge never deletes released attempts, because their work may still have to be done.
    SELECT 'released', r.scope, r.operation, r.request_key,
           r.released_at + make_interval(secs => date_part('epoch', c.retention)),
           format('Attempt %s was released and has not been resumed within the retention. Resume it with '
                  'begin_attempt() or claim_stale_attempts(), or end it with abandon_request() or '
                  'reconcile_attempt().', r.attempt),
           @extschema@.idempotency_next_statement('released'::text, r.scope, r.operation, r.request_key)
      FROM @extschema@.idempotency_unfinished_attempt AS r
      JOIN @extschema@.operation_contract AS c ON c.operation = r.operation
     WHERE r.released AND r.state = 'pending' AND r.unsettled_from IS NULL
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
    'What needs attention: attempts that are stale, whose outcome is unknown, or that were released longer ago than '
    'the retention, for the scopes that the current user may read; with access to all scopes also prepared '
    'transactions that hold keys, and expired records that are not purged';
COMMENT ON COLUMN @extschema@.idempotency_attention.kind IS 'stale, unknown, released, prepared or purge';
COMMENT ON COLUMN @extschema@.idempotency_attention.since IS
    'Time since which it needs attention; a recent entry may resolve itself';
COMMENT ON COLUMN @extschema@.idempotency_attention.situation IS 'What has happened, and what to find out first';
COMMENT ON COLUMN @extschema@.idempotency_attention.next_statement IS 'Statement to run next';
