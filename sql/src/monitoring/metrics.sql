-- The metrics of each operation. The notes at the top of views.sql apply here too.

-- A dump that grants privileges on this function would not restore without it.
CREATE FUNCTION @extschema@.idempotency_counters() RETURNS TABLE (
    operation text,
    counted_since timestamptz,
    executed int8,
    replayed int8,
    refused int8,
    mismatched int8,
    gone int8,
    waited int8,
    in_progress int8,
    oldest_replay int8,
    not_counted_because text
)
LANGUAGE c STABLE PARALLEL UNSAFE ROWS 20
AS 'MODULE_PATHNAME', 'idempotency_counters_0_1';
COMMENT ON FUNCTION @extschema@.idempotency_counters() IS
    'Internal: returns no rows; exists because dumps grant privileges on it';

-- Returns this server's counters from shared memory, one row per operation. The comments on the columns of
-- idempotency_metrics describe them. oldest_replay is the age of the oldest replayed record, in microseconds.
CREATE FUNCTION @extschema@.idempotency_call_counts() RETURNS TABLE (
    operation text,
    counted_since timestamptz,
    executed int8,
    replayed int8,
    refused int8,
    mismatched int8,
    gone int8,
    waited int8,
    in_progress int8,
    oldest_replay int8,
    without_key int8,
    not_counted_because text
)
LANGUAGE c STABLE PARALLEL UNSAFE ROWS 20
AS 'MODULE_PATHNAME', 'idempotency_call_counts_0_4';
COMMENT ON FUNCTION @extschema@.idempotency_call_counts() IS
    'Internal: calls that this server has counted, for idempotency_metrics; or one row with the reason why it has not';

-- Has one row per operation, for a monitoring system to scrape. It joins four sources: the server's call counters, the
-- unfinished attempts, the estimates from a sample of the records, and the contracts. An operation is listed if any of
-- them has it.
--
-- If calls are not counted, idempotency_call_counts() returns a single row, with no operation and the reason. The
-- counters are then NULL instead of 0. Only a user with the access level read for all scopes sees any rows.
--
-- An attempt's unsettled_from is the end of its lease, so a future time means that it is running. Its kind is NULL
-- unless it needs attention.
-- Both editions.
CREATE VIEW @extschema@.idempotency_metrics WITH (security_barrier) AS
    WITH counter AS (
        SELECT * FROM @extschema@.idempotency_call_counts()
    ), absence AS (
        -- Always one row. reason is NULL if calls are counted.
        SELECT (SELECT c.not_counted_because FROM counter AS c WHERE c.operation IS NULL) AS reason
    ), estimate AS (
        SELECT * FROM @extschema@.idempotency_estimate
    ), attempt AS (
        SELECT r.operation,
               count(*) FILTER (WHERE r.state = 'pending' AND r.unsettled_from > clock_timestamp()) AS running,
               count(*) FILTER (WHERE r.kind = 'stale') AS stale,
               count(*) FILTER (WHERE r.kind = 'unknown') AS unknown,
               min(r.since) FILTER (WHERE r.kind IS NOT NULL) AS unsettled_since
          -- OFFSET 0 keeps the planner from merging the subquery, so each column is computed once per attempt.
          FROM (SELECT u.operation, u.state, u.unsettled_from, u.kind, u.since
                  FROM @extschema@.idempotency_unfinished_attempt AS u OFFSET 0) AS r
         GROUP BY r.operation
    )
    SELECT o.operation,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.executed, 0) END AS executed_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.replayed, 0) END AS replayed_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.refused, 0) END AS refused_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.mismatched, 0) END AS mismatched_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.gone, 0) END AS gone_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.waited, 0) END AS waited_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.in_progress, 0) END AS in_progress_total,
           -- oldest_replay is in microseconds.
           CASE WHEN b.reason IS NULL THEN COALESCE(c.oldest_replay, 0) / 1e6::float8 END AS replay_age_seconds,
           date_part('epoch', k.retention) AS retention_seconds,
           COALESCE(a.running, 0) AS running_attempts,
           COALESCE(a.stale, 0) AS stale_attempts,
           COALESCE(a.unknown, 0) AS unknown_attempts,
           COALESCE(date_part('epoch', clock_timestamp() - a.unsettled_since), 0) AS unsettled_age_seconds,
           COALESCE(e.records, 0) AS records,
           COALESCE(e.expired_records, 0) AS expired_records,
           COALESCE(date_part('epoch', clock_timestamp() - e.expired_since), 0) AS expired_age_seconds,
           COALESCE(e.size_bytes, 0) AS size_bytes,
           c.counted_since,
           b.reason AS not_counted_because,
           clock_timestamp() AS scraped_at,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.without_key, 0) END AS without_key
      FROM (SELECT c.operation COLLATE "C" FROM counter AS c WHERE c.operation IS NOT NULL
            UNION SELECT k.operation FROM @extschema@.operation_contract AS k
            -- Include operations with unfinished attempts, because the estimate's sample can miss an operation that has
            -- few records.
            UNION SELECT a.operation FROM attempt AS a
            UNION SELECT e.operation FROM estimate AS e) AS o (operation)
     CROSS JOIN absence AS b
      LEFT JOIN counter AS c ON c.operation = o.operation
      LEFT JOIN attempt AS a ON a.operation = o.operation
      LEFT JOIN estimate AS e ON e.operation = o.operation
      LEFT JOIN @extschema@.operation_contract AS k ON k.operation = o.operation
     WHERE (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text));
COMMENT ON VIEW @extschema@.idempotency_metrics IS
    'Metrics of each operation, for users with access to all scopes. Columns ending in _total are counters, which '
    'restart with the server; they include calls that were rolled back';
COMMENT ON COLUMN @extschema@.idempotency_metrics.operation IS
    'Operation; (others) is the sum of those that are not counted separately';
COMMENT ON COLUMN @extschema@.idempotency_metrics.executed_total IS 'Calls that performed their effect';
COMMENT ON COLUMN @extschema@.idempotency_metrics.replayed_total IS 'Retries that got the stored response';
COMMENT ON COLUMN @extschema@.idempotency_metrics.refused_total IS
    'Calls that ended in a business refusal: a stored one, or insufficient balance';
COMMENT ON COLUMN @extschema@.idempotency_metrics.mismatched_total IS
    'Calls rejected because their key was reused with a different request';
COMMENT ON COLUMN @extschema@.idempotency_metrics.gone_total IS
    'Calls rejected because their key was abandoned or its record purged';
COMMENT ON COLUMN @extschema@.idempotency_metrics.waited_total IS
    'Calls that waited for another transaction holding their key';
COMMENT ON COLUMN @extschema@.idempotency_metrics.in_progress_total IS
    'Calls rejected because another transaction or attempt held their key for longer than they would wait';
COMMENT ON COLUMN @extschema@.idempotency_metrics.replay_age_seconds IS
    'Age of the oldest record that was replayed; if it comes near the retention, that is too short';
COMMENT ON COLUMN @extschema@.idempotency_metrics.retention_seconds IS
    'Retention of the operation; NULL means indefinitely';
COMMENT ON COLUMN @extschema@.idempotency_metrics.running_attempts IS 'Attempts with a valid lease';
COMMENT ON COLUMN @extschema@.idempotency_metrics.stale_attempts IS
    'Attempts whose lease has expired, or that were released although the provider may have been called; 0 if the '
    'operation is not reconciled';
COMMENT ON COLUMN @extschema@.idempotency_metrics.unknown_attempts IS
    'Attempts whose outcome is unknown; 0 if the operation is not reconciled';
COMMENT ON COLUMN @extschema@.idempotency_metrics.unsettled_age_seconds IS
    'Longest time for which an attempt that idempotency_attention lists as stale, retrying or unknown has needed '
    'attention';
COMMENT ON COLUMN @extschema@.idempotency_metrics.records IS 'Estimated number of records';
COMMENT ON COLUMN @extschema@.idempotency_metrics.expired_records IS
    'Estimated number of expired records that are not purged';
COMMENT ON COLUMN @extschema@.idempotency_metrics.expired_age_seconds IS 'Time since the oldest of them has expired';
COMMENT ON COLUMN @extschema@.idempotency_metrics.size_bytes IS
    'Estimated size of the records, with their indexes, the history of attempts and a share of the late transactions';
COMMENT ON COLUMN @extschema@.idempotency_metrics.counted_since IS
    'Start of the _total counters; NULL if nothing was counted';
COMMENT ON COLUMN @extschema@.idempotency_metrics.not_counted_because IS 'Reason why the _total columns are NULL';
COMMENT ON COLUMN @extschema@.idempotency_metrics.scraped_at IS 'Current time';
COMMENT ON COLUMN @extschema@.idempotency_metrics.without_key IS
    'Calls without a key among executed_total and refused_total, whose retries are not recognised';
