-- Purges up to $3 due records whose ctid is at least $1 and less than $2.
--
-- A finished record is due when its retention has passed since its commit. The statement spells out the rule of
-- idempotency_fate(), because the planner cannot inline that function here, and a call for each record is expensive.
-- A "late" transaction committed long after the times in its records, and is listed in idempotency_late_transaction.
--
-- step() in purge.rs replaces the placeholders in braces. Never write a placeholder in a comment, because a name may
-- contain a line break. The steps pass arrays, because each plan node that a record passes adds to its cost.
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
    -- Retention counts from the commit. A record stored at or after cutoff may have committed too late to have expired,
    -- and one stored at or after tombstone_cutoff too late to need no tombstone.
    SELECT c.*, {cutoff} AS cutoff,
           CASE WHEN c.forgotten_before IS NOT NULL THEN {tombstone_cutoff} END AS tombstone_cutoff
      FROM contracts AS c
), lookup AS MATERIALIZED (
    -- The terms as arrays, for a table with many operations. positions maps an operation to its subscript by binary
    -- search. NULL is stored as infinity, because subscripting takes constant time only in an array without NULLs.
    -- Without any tombstone retention, the array of cutoffs is NULL, which spares each record a search.
    SELECT jsonb_object(array_agg(t.operation), array_agg(t.position::text)) AS positions,
           array_agg(t.expired_before) AS expired_before, array_agg(t.cutoff) AS cutoff,
           array_agg(COALESCE(t.forgotten_before, 'infinity')) AS forgotten_before,
           CASE WHEN count(t.forgotten_before) > 0 THEN array_agg(COALESCE(t.tombstone_cutoff, 'infinity')) END
               AS tombstone_cutoff
      FROM (SELECT t.*, row_number() OVER () AS position FROM terms AS t) AS t
), late_ids AS MATERIALIZED (
    {late_ids}
), batch AS MATERIALIZED (
    SELECT array_agg(r.tid) FILTER (WHERE r.is_deleted) AS deleted,
           array_agg(r.tid) FILTER (WHERE NOT r.is_deleted) AS marked,
           (array_agg(r.tid))[$3] AS last
      -- One scan finds and locks the due records, and skips those that another transaction has locked. It must follow
      -- ctid order, so CASE keeps it from using an index that a DBA has added. A tombstone stores its commit time.
      --
      -- A record that was updated since the snapshot is checked again, and is returned with its new ctid. The following
      -- steps cannot see that version, and so leave it to a later batch.
      FROM (SELECT r.ctid AS tid,
                   CASE WHEN {record_tombstone_cutoff} IS NULL THEN NOT ({needs_tombstone})
                        ELSE {is_forgotten} OR {state} = 'gone' END AS is_deleted
              FROM ONLY {relation} AS r
             WHERE r.ctid >= $1::tid AND r.ctid < $2::tid
               AND CASE WHEN NOT {pause} OR r.{completed_at} >= (SELECT max(t.expired_before) FROM terms AS t)
                             OR NOT {is_of_operation} THEN false
                        WHEN {state} IN ('completed', 'refused', 'abandoned') THEN {is_expired}
                        WHEN {state} = 'gone' THEN r.{completed_at} < {record_forgotten_before} END
             LIMIT CASE WHEN EXISTS (SELECT FROM terms) THEN $3 ELSE 0 END FOR UPDATE SKIP LOCKED) AS r
), deleted AS (
    -- After the commit, these keys are new again. A call whose conflicting record has vanished reserves its key again.
    DELETE FROM ONLY {relation} AS r WHERE r.ctid = ANY ((SELECT b.deleted FROM batch AS b)::tid[]) AND {pause}
    RETURNING true{history_columns}
), bounds AS (
    SELECT tstzrange(min(r.{completed_at}), max(r.{completed_at}), '[]') AS times
      FROM ONLY {relation} AS r WHERE r.ctid = ANY ((SELECT b.marked FROM batch AS b)::tid[])
), periods AS MATERIALIZED (
    {late_periods}
), marked AS (
    -- A tombstone keeps the key without its bodies. It stores the commit time, which need not be looked up again.
    UPDATE ONLY {relation} AS r
       SET {mark_gone}, {completed_at} = GREATEST(r.{completed_at}, {commit_by_id}, {commit_by_period})
     WHERE r.ctid = ANY ((SELECT b.marked FROM batch AS b)::tid[])
    RETURNING r.tableoid, r.ctid, {schema}.idempotency_offer_processor(){history_columns}
){delete_history}
-- If the batch is full, the block and item are those of its last record. Otherwise they are NULL. The new ctid of an
-- updated record can be anywhere, so the start of the range takes its place.
SELECT (SELECT count(*) FROM deleted) + (SELECT count(*) FROM marked) AS purged, d.parts[1] AS block,
       d.parts[2] AS item, (SELECT count(*) FROM terms) AS retentions
  FROM btrim((SELECT COALESCE((SELECT r.ctid FROM ONLY {relation} AS r WHERE r.ctid = b.last), $1::tid)
                FROM batch AS b WHERE b.last IS NOT NULL)::text, '()') AS last,
       CAST(string_to_array(last, ',') AS int8[]) AS d (parts){drop_summaries}
