-- Views for monitoring: all keys, the history of attempts, and estimated sizes.
--
-- A view reads the tables with its owner's privileges, but calls functions as the current user, so those functions
-- decide which rows the user sees. A view first asks whether the user has access to all scopes, in a subquery that
-- runs only once, and otherwise checks each row's scope. On Citus, idempotency_distribute_views() redefines the views.
--
-- In idempotency_has_access(), a NULL scope stands for all scopes.

CREATE FUNCTION @extschema@.idempotency_has_access(
    access text,
    scope text DEFAULT NULL
) RETURNS bool
LANGUAGE c STABLE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_has_access_0_1';
COMMENT ON FUNCTION @extschema@.idempotency_has_access(text, text) IS
    'Returns whether the current user has an access level for a scope, or for all scopes if none is given; reads only';

-- idempotency_keys hides the debits and credits of accounts that a row security policy hides from the current user. The
-- view itself would read the table account as its owner, so it calls this function, which reads it as the current user.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_sees_account(account_id int8) RETURNS bool
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT EXISTS (SELECT FROM @extschema@.account AS a WHERE a.account_id = idempotency_sees_account.account_id);
END;
COMMENT ON FUNCTION @extschema@.idempotency_sees_account(int8) IS
    'Internal: whether row security lets the current user see an account, for the views';

-- Shows the records of all four tables in one format, for operators and support staff.
--
-- The subquery k gives each table the columns of idempotency_record, with NULL for those that it lacks. The user's
-- access level for the record's scope then decides what is shown: read shows the row, support adds the stored bodies
-- and the provider key, and operate also adds the fencing token.
-- Both editions.
CREATE VIEW @extschema@.idempotency_keys WITH (security_barrier) AS
    SELECT k.scope, k.operation, k.request_key, k.state, k.created_at, k.completed_at,
           -- A finished record expires after its operation's retention. A retention of 9.2e12 seconds, about 290,000
           -- years, or more could exceed the range of timestamptz, so it gives NULL, like no retention.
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
            -- Debits, whose scope is the account. If row security hides an account from the user, they are hidden too.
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
            -- Credits, whose scope is the subscriber. Row security on the account applies here too.
            SELECT r.subscriber, 'consume:v1'::text COLLATE "C", r.message_id::text COLLATE "C",
                   @extschema@.idempotency_credit_state(r.amount) COLLATE "C", r.processed_at, r.processed_at,
                   NULL, NULL, NULL, NULL, NULL,
                   jsonb_build_object('account_id', r.account_id, 'amount', r.amount, 'message', r.message),
                   NULL, NULL, NULL, NULL, NULL, NULL, NULL
              FROM @extschema@.processed_message AS r
             WHERE NOT (SELECT row_security_active('@extschema@.account'::regclass::oid))
                OR @extschema@.idempotency_sees_account(r.account_id)
            UNION ALL
            -- Accepted messages.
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
     -- The level operate includes support. Checking support alone would suffice, but an update across several versions
     -- could deadlock if it replaced a view.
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

-- The history contains fencing tokens, so it needs the access level operate, either for all scopes or for the row's.
-- Both editions.
CREATE VIEW @extschema@.idempotency_attempt_events WITH (security_barrier) AS
    SELECT h.scope, h.operation, h.request_key, h.happened_at, h.event, h.attempt, h.token, h.note, h.role,
           h.login_role, h.application_name, h.entry_id
      FROM @extschema@.idempotency_attempt_history AS h
     WHERE (SELECT @extschema@.idempotency_has_access('operate'::text, NULL::text))
        OR @extschema@.idempotency_has_access('operate'::text, h.scope);
COMMENT ON VIEW @extschema@.idempotency_attempt_events IS
    'Rows of idempotency_attempt_history, for the scopes to which the current user has access operate';

-- Estimates each operation's number of records, their size, and how many of them a purge should already have removed.
-- Monitoring reads this view often, so it uses a sample of up to about 8 MiB per table, whose cost does not grow with
-- the table.
--
-- 1. sample reads the four record tables, and expiry has the times before which each operation's records have expired.
-- 2. g groups the sample by table and operation, and collects the records that look expired in arrays.
-- 3. d counts those that are still expired if retention counts from their commit, and finds the most overdue one.
-- 4. The counts are multiplied by w.weight, the ratio of the table's size to the sample's.
--
-- The planner would assume a tenth of each table and thousands of operations, and JIT compilation would then take
-- longer than the query. The LIMIT clauses, which no sample reaches, and passing g through an array keep its cost
-- estimate low.
--
-- REPEATABLE (1) fixes the sample's seed, so that the estimates do not vary by chance between two reads.
-- Both editions.
CREATE VIEW @extschema@.idempotency_estimate WITH (security_barrier) AS
    WITH sample (relation, operation, state, completed_at, writer, size, attempts) AS (
        -- TABLESAMPLE takes a percentage, so 838860800 is 100 times 8 MiB. A row's size only serves to divide a
        -- table's size among its operations: it is the bodies plus 100 bytes for the other columns, or 1 in a table
        -- that has a single operation.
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
        -- The transactions that committed late. In the SQL edition, the table lacks started_at and ignores_range, so
        -- those two names resolve to the NULL columns of absent.
        SELECT l.*
          FROM (SELECT NULL::timestamptz, NULL::bool) AS absent (started_at, ignores_range),
               LATERAL (SELECT transaction_id, last_transaction_id, seen_at, started_at, ignores_range
                          FROM @extschema@.idempotency_late_transaction) AS l
    )
    SELECT g.operation,
           round(g.records * w.weight)::int8 AS records,
           round(d.records * w.weight)::int8 AS expired_records,
           clock_timestamp() - make_interval(secs => date_part('epoch', d.overdue)) AS expired_since,
           -- The size has three parts. The table with its indexes is divided among its operations by g.size. So is the
           -- table's share of the late transactions, which is proportional to its heap. The history of attempts is
           -- divided among the operations in proportion to their runs.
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
     -- 8388608 bytes is 8 MiB. A smaller table was read in full.
     CROSS JOIN GREATEST(1, pg_relation_size(g.relation) / 8388608.0) AS w (weight)
     CROSS JOIN LATERAL (
           -- An infinite time cannot be subtracted, so such a record counts as overdue by one retention.
           SELECT count(*), max(CASE WHEN NOT isfinite(f.completed_at) THEN clock_timestamp() - e.expired_before
                                     WHEN f.state = 'gone' THEN e.forgotten_before - f.completed_at
                                     ELSE e.expired_before - f.completed_at END)
             -- As in a purge, retention counts from the commit: the latest of the stored time, the commit timestamp,
             -- and the commit of a late transaction. This repeats idempotency_visible_at(), which readers may not call.
             -- A tombstone already stores that time.
             FROM (SELECT r.state, CASE WHEN r.state = 'gone' THEN r.completed_at ELSE GREATEST(r.completed_at,
                              -- Skip commit timestamps on a standby, where they depend on the primary's setting.
                              CASE WHEN (SELECT current_setting('track_commit_timestamp')::bool
                                            AND NOT pg_is_in_recovery())
                                   THEN pg_xact_commit_timestamp(r.writer) END,
                              -- A prepared transaction has no seen_at until a purge finds it committed. Records stored
                              -- since its start count from their stored time here, or a stopped purge would never be
                              -- reported. HAVING skips the search if there is no late transaction.
                              CASE WHEN r.completed_at < (
                                       SELECT COALESCE(min(l.started_at) FILTER (WHERE l.seen_at IS NULL), 'infinity')
                                         FROM late AS l HAVING count(*) > 0)
                                   THEN (SELECT max(l.seen_at)
                                           FROM late AS l
                                          -- The transaction was running when the record was stored, or its ID or its
                                          -- range of IDs matches the record's xmin.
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
