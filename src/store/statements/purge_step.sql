-- Purges up to $3 due records whose ctid is at least $1 and less than $2.
--
-- A finished record is due when its retention has passed since its commit. idempotency_fate() turns it into a tombstone
-- if its contract has a tombstone retention or its key was abandoned, and otherwise deletes it. Once the tombstone
-- retention has passed too, the record or its tombstone is deleted. Without a tombstone retention, a tombstone stays.
-- A "late" transaction committed long after the times in its records, and is listed in idempotency_late_transaction.
--
-- step() in purge.rs replaces the placeholders in braces. Never write a placeholder in a comment, because a name may
-- contain a line break. Each OFFSET 0 keeps the planner from merging a subquery, and so fixes the order of evaluation.
WITH contracts AS MATERIALIZED (
    -- This table's operations that have a retention. A record expires if it finished before expired_before, and its
    -- tombstone if it finished before forgotten_before, which is NULL without a tombstone retention. The lock keeps a
    -- retention from being extended until this batch commits. An operation whose contract is being changed is skipped.
    SELECT c.operation, {schema}.idempotency_before(c.retention, '0'::interval) AS expired_before,
           {schema}.idempotency_before(c.retention, c.tombstone_retention) AS forgotten_before
      FROM {schema}.operation_contract AS c
     WHERE c.retention IS NOT NULL AND {operations}
       AND {schema}.idempotency_are_positive(c.retention, c.tombstone_retention, c.retry_window, c.lease)
       FOR SHARE SKIP LOCKED
), terms AS MATERIALIZED (
    -- Retention counts from the commit. A record stored at or after cutoff may have committed too late to have expired.
    SELECT c.*, {cutoff} AS cutoff FROM contracts AS c
), lookup AS MATERIALIZED (
    -- The terms as arrays, for a table with many operations. positions maps an operation to its subscript by binary
    -- search. NULL is stored as infinity, because subscripting takes constant time only in an array without NULLs.
    SELECT jsonb_object(array_agg(t.operation), array_agg(t.position::text)) AS positions,
           array_agg(t.expired_before) AS expired_before, array_agg(t.cutoff) AS cutoff,
           array_agg(COALESCE(t.forgotten_before, 'infinity')) AS forgotten_before
      FROM (SELECT t.*, row_number() OVER () AS position FROM terms AS t) AS t
), candidate AS MATERIALIZED (
    -- The records that are due unless their transaction committed late. idempotency_fate() keeps unfinished records.
    -- stored_at is NULL for a tombstone, which already has its commit time. id is the transaction to look up, if any.
    SELECT c.*, CASE WHEN c.stored_at IS NOT NULL AND EXISTS (SELECT FROM {schema}.idempotency_late_transaction)
                     THEN c.writer::text::int8 END AS id
      FROM (SELECT r.ctid AS tid, r.xmin AS writer, s.state, t.cutoff, t.expired_before, t.forgotten_before,
                   CASE WHEN s.state <> 'gone' THEN r.{completed_at} END AS stored_at,
                   GREATEST(r.{completed_at}, CASE WHEN s.state <> 'gone' THEN {committed_at} END) AS completed_at
              -- The scan must follow ctid order and stop at the limit. It must not use an index that a DBA has added.
              FROM (SELECT r.*, r.ctid, r.xmin FROM ONLY {relation} AS r
                     WHERE r.ctid >= $1::tid AND r.ctid < $2::tid AND {schema}.idempotency_offer_processor()
                    OFFSET 0) AS r
             CROSS JOIN LATERAL (SELECT t.* FROM {terms_of_record} AS t
                                  WHERE {is_of_operation} AND r.{completed_at} < t.expired_before OFFSET 0) AS t
             CROSS JOIN LATERAL (SELECT {state}) AS s (state)
             WHERE EXISTS (SELECT FROM terms) OFFSET 0) AS c
     WHERE (c.stored_at >= c.cutoff) IS NOT TRUE
       AND {schema}.idempotency_fate(c.state, c.completed_at, c.expired_before, c.forgotten_before) IS NOT NULL
     LIMIT GREATEST($3, {min_candidates})
),
-- The late transactions that may have written the candidates, found in one search. See late.rs.
{late_transactions},
due AS MATERIALIZED (
    -- The candidates that are still due when counted from their commit. fate is 'deleted', or 'gone' for a tombstone.
    SELECT c.tid, c.completed_at, c.forgotten_before,
           {schema}.idempotency_fate(c.state, c.completed_at, c.expired_before, c.forgotten_before) AS fate
      FROM (SELECT c.tid, c.state, c.expired_before, c.forgotten_before,
                   GREATEST(c.completed_at, CASE WHEN c.id IS NOT NULL THEN {late_commit} END) AS completed_at
              FROM candidate AS c OFFSET 0) AS c
     WHERE {schema}.idempotency_fate(c.state, c.completed_at, c.expired_before, c.forgotten_before) IS NOT NULL
     LIMIT $3
), locked AS MATERIALIZED (
    -- Locks the due records, and skips those that another transaction has locked. An attempt that ended with the
    -- verdict abandoned needs no permanent tombstone, unlike a key given to abandon_request.
    SELECT d.tid, d.completed_at, r.ctid AS locked_tid,
           CASE WHEN d.fate = 'gone' AND d.forgotten_before IS NULL AND {has_verdict_abandoned}
                THEN 'deleted' ELSE d.fate END AS fate
      FROM due AS d
      JOIN ONLY {relation} AS r ON r.ctid = d.tid
     WHERE {schema}.idempotency_offer_processor() FOR UPDATE OF r SKIP LOCKED
), unchanged AS MATERIALIZED (
    -- A record that was updated since the scan has a new ctid, and may no longer be due.
    SELECT l.* FROM locked AS l WHERE l.tid = l.locked_tid
), deleted AS (
    -- After the commit, these keys are new again. A call whose conflicting record has vanished reserves its key again.
    DELETE FROM ONLY {relation} AS r
     WHERE r.ctid = ANY (ARRAY(SELECT u.tid FROM unchanged AS u WHERE u.fate = 'deleted'))
    RETURNING {schema}.idempotency_offer_processor()
), marked AS (
    -- A tombstone keeps the key without its bodies. It stores the commit time, which need not be looked up again.
    UPDATE ONLY {relation} AS r SET {mark_gone}, {completed_at} = u.completed_at FROM unchanged AS u
     WHERE u.fate = 'gone' AND r.ctid = u.tid
    RETURNING r.tableoid, r.ctid, {schema}.idempotency_offer_processor()
){delete_history}
-- If a limit ended the scan, the block and item are those of the last record examined. Otherwise they are NULL.
SELECT (SELECT count(*) FROM deleted) + (SELECT count(*) FROM marked) AS purged, d.parts[1] AS block,
       d.parts[2] AS item, (SELECT count(*) FROM terms) AS retentions
  FROM btrim(COALESCE((SELECT max(d.tid) FROM due AS d HAVING count(*) = $3),
                      (SELECT max(c.tid) FROM candidate AS c HAVING count(*) = GREATEST($3, {min_candidates})))::text,
             '()') AS last,
       CAST(string_to_array(last, ',') AS int8[]) AS d (parts){drop_summaries}
