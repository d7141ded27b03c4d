-- Purging of attempts that never finished, for operations with "reconcile": false. These records have no completion
-- time, so the scan of blocks in purge.sql passes over them. Both editions and Citus use this step instead.

-- A purge calls this function before it scans the given table, idempotency_record or one of its partitions. If an
-- operation has "reconcile": false, nobody settles its unfinished attempts, so their retention counts from the end of
-- their lease. For each such operation, the function:
--
-- 1. lists the expired attempts without locking them, grouped by shard;
-- 2. for each group, locks the attempts, deletes them or turns them into tombstones, and deletes their history.
--
-- It returns once it has purged max_rows, with the ctids of the new tombstones. The steps are separate and built at run
-- time because Citus locks rows only in a statement that names a single shard by constants. A group has at most 1,000
-- attempts, because the cost of each grows with the length of those constants.
--
-- expired_before and forgotten_before are those of idempotency_fate(), and are compared with the end of the lease. As
-- in idempotency_expiry(), an invalid contract is skipped. So is one that another transaction is changing.
--
-- With the names of the parts in place of their placeholders, the two queries that select attempts are:
--
--   step 1        ... FROM ONLY records WHERE (range of leases) AND is_unfinished AND ended_at < $1
--                 LIMIT (rows still wanted + 100) ... GROUP BY shard_id, part
--   lock_records  SELECT ctid, ended_at_in_shard FROM ONLY records WHERE record_in_shard AND ctid = ANY (shard.items)
--                 AND (is_unfinished AND ended_at_in_shard < $1) IS TRUE LIMIT (rows still wanted)
--
-- IS TRUE changes no result. It keeps the planner from using the conditions inside it for an index scan, which could
-- read many more rows than the listed candidates.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_purge_unfinished(
    records regclass,
    max_rows int4,
    OUT purged int8,
    OUT tombstones tid[]
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT text := (
        SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- The end of the lease of record r. A release sets the lease to -infinity, so its time comes from the history. The
    -- placeholders are the schema and a condition on h.scope, by which Citus routes the statement.
    ended_at_template CONSTANT text := $$
        CASE WHEN r.lease_until <> '-infinity' THEN r.lease_until
             ELSE COALESCE((SELECT max(h.happened_at) FROM %s.idempotency_attempt_history AS h
                             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                               AND %s), r.created_at) END$$;
    ended_at CONSTANT text := format(ended_at_template, schema, 'true');
    is_distributed bool;
    contract record;
    shard record;
    batch record;
    -- Parts of the statements.
    mark_gone text;
    shard_id text;
    is_unfinished text;
    record_in_shard text;
    history_in_shard text;
    ended_at_in_shard text;
    lock_records text;
    delete_records text;
    mark_records text;
    delete_history text;
BEGIN
    purged := 0;
    -- mark_gone has the assignments that turn a row of idempotency_record, whose built_in is NULL, into a tombstone.
    EXECUTE format($$
        SELECT t.mark_gone, %1$s.idempotency_is_distributed($1)
          FROM %1$s.idempotency_record_tables() AS t WHERE t.built_in IS NULL
        $$, schema) INTO mark_gone, is_distributed USING records;
    -- Without Citus, this expression is false for every record, so all candidates count as one shard's.
    shard_id := CASE WHEN is_distributed THEN format('get_shard_id_for_distribution_column(%L, scope)', records)
                     ELSE 'scope IS NULL' END;

    -- The lock keeps the contract from changing until this batch commits.
    FOR contract IN EXECUTE format($$
        SELECT c.operation, %1$s.idempotency_before(c.retention, '0'::interval) AS expired_before,
               %1$s.idempotency_before(c.retention, c.tombstone_retention) AS forgotten_before
          FROM %1$s.operation_contract AS c
         WHERE NOT c.reconcile AND c.retention IS NOT NULL
           AND %1$s.idempotency_are_positive(c.retention, c.tombstone_retention, c.retry_window, c.lease)
           FOR SHARE SKIP LOCKED
        $$, schema)
    LOOP
        -- In the statements below, $1 is expired_before and $2 is forgotten_before. They are parameters, because the
        -- server cannot read every time zone offset that it prints. A released attempt that was created after $1
        -- cannot have expired, so the test of created_at spares it a search of the history.
        is_unfinished := format($$r.operation = %L AND r.state IN ('pending', 'unknown')
                                  AND (r.lease_until <> '-infinity' OR r.created_at < $1)$$, contract.operation);
        -- Step 1. The index of unfinished records serves the range of leases. A hundred extra candidates keep a few
        -- locked records from hiding the others.
        FOR shard IN EXECUTE format($$
            WITH candidate AS MATERIALIZED (
                SELECT r.scope, r.ctid AS item FROM ONLY %s AS r
                 WHERE r.lease_until >= '-infinity' AND r.lease_until < $1 AND %s AND %s < $1 LIMIT %s)
            SELECT array_agg(DISTINCT scope) AS scopes, array_agg(item) AS items
              FROM (SELECT *, %5$s AS shard, (row_number() OVER (PARTITION BY %5$s) - 1) / 1000 AS part
                      FROM candidate) AS c
             GROUP BY shard, part
            $$, records, is_unfinished, ended_at, max_rows - purged + 100, shard_id)
            USING contract.expired_before
        LOOP
            -- Step 2. The candidates' scopes select the shard, so every table in the statement is filtered by them.
            record_in_shard := format('r.scope = ANY (%L)', shard.scopes);
            history_in_shard := format('h.scope = ANY (%L)', shard.scopes);
            ended_at_in_shard := format(ended_at_template, schema, history_in_shard);
            -- A candidate may have changed, or its shard may have moved, so the condition is checked again. A change
            -- that commits during this statement gives the record a ctid that the statement's snapshot cannot see.
            lock_records := format($$
                SELECT r.ctid AS item, %s AS ended_at FROM ONLY %s AS r
                 WHERE %s AND r.ctid = ANY (%L) AND (%s AND %s < $1) IS TRUE
                 LIMIT %s FOR UPDATE OF r SKIP LOCKED
                $$, ended_at_in_shard, records, record_in_shard, shard.items, is_unfinished, ended_at_in_shard,
                max_rows - purged);
            -- A record is deleted if its tombstone would already have expired, or if there is no tombstone retention,
            -- in which case $2 is NULL. The other records become tombstones.
            delete_records := format($$
                DELETE FROM ONLY %s AS r USING locked AS l
                 WHERE %s AND r.ctid = l.item AND l.ended_at < COALESCE($2, 'infinity')
                RETURNING r.scope, r.operation, r.request_key, NULL::tid AS item
                $$, records, record_in_shard);
            mark_records := format($$
                UPDATE ONLY %s AS r SET %s, lease_until = NULL, completed_at = l.ended_at FROM locked AS l
                 WHERE %s AND r.ctid = l.item AND l.ended_at >= $2
                RETURNING r.scope, r.operation, r.request_key, r.ctid AS item
                $$, records, mark_gone, record_in_shard);
            delete_history := format($$
                DELETE FROM %s.idempotency_attempt_history AS h USING purged AS r
                 WHERE %s AND h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                $$, schema, history_in_shard);
            EXECUTE format($$
                WITH locked AS MATERIALIZED (%s), deleted AS (%s), marked AS (%s),
                     purged AS (TABLE deleted UNION ALL TABLE marked), history AS (%s)
                SELECT count(*) AS purged, array_agg(item) FILTER (WHERE item IS NOT NULL) AS tombstones FROM purged
                $$, lock_records, delete_records, mark_records, delete_history)
               INTO batch USING contract.expired_before, contract.forgotten_before;
            purged := purged + batch.purged;
            tombstones := tombstones || batch.tombstones;
            IF purged = max_rows THEN
                RETURN;
            END IF;
        END LOOP;
    END LOOP;
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_purge_unfinished(regclass, int4) IS
    'Internal: purges up to max_rows unfinished attempts that are older than their retention and that nobody '
    'reconciles, and returns their number and the positions of the tombstones that it has written';
