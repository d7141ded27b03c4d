-- Purging of attempts that never finished, for operations with "reconcile": false. These records have no completion
-- time, so the scan of blocks in purge.sql passes over them. Both editions and Citus use this step instead.

-- records is idempotency_record or one of its partitions. The statements are built at run time, because Citus locks
-- rows only in a statement that names a single shard by constants.
-- Without Citus, shard_id is "scope IS NULL", which is false for every record, so all candidates form one group.
-- Both editions.
CREATE FUNCTION @extschema@.idempotency_purge_unfinished(
    records regclass,
    max_rows int4,
    OUT purged int8,
    OUT tombstones tid[]
) RETURNS record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
-- Citus sends timestamps to workers as text in the session's DateStyle, so use an unambiguous format.
SET DateStyle = ISO
AS $function$
DECLARE
    schema CONSTANT text := (
        SELECT e.extnamespace::regnamespace FROM pg_extension AS e WHERE e.extname = 'idempotency');
    -- The end of the lease of record r. A release sets the lease to -infinity, so its time comes from the history. The
    -- arguments are the schema and a condition on h.scope, by which Citus routes the statement.
    ended_at CONSTANT text := $$
        CASE WHEN r.lease_until <> '-infinity' THEN r.lease_until
             ELSE COALESCE((SELECT max(h.happened_at) FROM %s.idempotency_attempt_history AS h
                             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                               AND %s), r.created_at) END$$;
    mark_gone text;
    shard_id text;
    contract record;
    is_unfinished text;
    shard record;
    batch record;
BEGIN
    purged := 0;
    EXECUTE format($$
        SELECT t.mark_gone, CASE WHEN %1$s.idempotency_is_distributed($1)
                                 THEN format('get_shard_id_for_distribution_column(%%L, scope)', $1)
                                 ELSE 'scope IS NULL' END
          FROM %1$s.idempotency_record_tables() AS t WHERE t.built_in IS NULL
        $$, schema) INTO mark_gone, shard_id USING records;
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
        -- Every batch passes over the released attempts, so created_at spares most of them a search of the history.
        -- The times are parameters, because the server cannot read every offset that it prints.
        is_unfinished := format($$r.operation = %L AND r.state IN ('pending', 'unknown')
                                  AND (r.lease_until <> '-infinity' OR r.created_at < $1)$$, contract.operation);
        -- The index of unfinished records serves the range of leases. A hundred extra candidates keep a few locked
        -- records from hiding the others.
        FOR shard IN EXECUTE format($$
            WITH candidate AS MATERIALIZED (
                SELECT r.scope, r.ctid AS item FROM ONLY %1$s AS r
                 WHERE r.lease_until >= '-infinity' AND r.lease_until < $1 AND %2$s AND %3$s < $1 LIMIT %4$s)
            SELECT array_agg(DISTINCT scope) AS scopes, array_agg(item) AS items FROM candidate GROUP BY %5$s
            $$, records, is_unfinished, format(ended_at, schema, 'true'), max_rows - purged + 100, shard_id)
            USING contract.expired_before
        LOOP
            -- A candidate may have changed, or its shard may have moved, so the condition is checked again. A change
            -- that commits during this statement gives the record a ctid that the statement's snapshot cannot see.
            EXECUTE format($$
                WITH locked AS MATERIALIZED (
                    SELECT r.ctid AS item, %3$s AS ended_at FROM ONLY %2$s AS r
                     WHERE r.scope = ANY (%4$L) AND r.ctid = ANY (%5$L) AND (%6$s AND %3$s < $1) IS TRUE
                     LIMIT %7$s FOR UPDATE OF r SKIP LOCKED
                ), deleted AS (
                    DELETE FROM ONLY %2$s AS r USING locked AS l
                     WHERE r.scope = ANY (%4$L) AND r.ctid = l.item
                       AND l.ended_at < COALESCE($2, 'infinity')
                    RETURNING r.scope, r.operation, r.request_key, NULL::tid AS item
                ), marked AS (
                    UPDATE ONLY %2$s AS r SET %8$s, lease_until = NULL, completed_at = l.ended_at FROM locked AS l
                     WHERE r.scope = ANY (%4$L) AND r.ctid = l.item AND l.ended_at >= $2
                    RETURNING r.scope, r.operation, r.request_key, r.ctid AS item
                ), purged AS (
                    TABLE deleted UNION ALL TABLE marked
                ), history AS (
                    DELETE FROM %1$s.idempotency_attempt_history AS h USING purged AS r
                     WHERE h.scope = ANY (%4$L)
                       AND h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
                )
                SELECT count(*) AS purged, array_agg(item) FILTER (WHERE item IS NOT NULL) AS tombstones FROM purged
                $$,
                -- 1, 2: the extension's schema, and the table or partition.
                schema, records,
                -- 3: an expression for the end of the record's lease.
                format(ended_at, schema, format('h.scope = ANY (%L)', shard.scopes)),
                -- 4, 5: the candidates' scopes, which are users' text and select the shard, and their ctids.
                shard.scopes, shard.items,
                -- 6: the condition that the record is an unfinished attempt of this operation.
                is_unfinished,
                -- 7: the number of records that still fit into the batch.
                max_rows - purged,
                -- 8: the assignments that turn a record into a tombstone.
                mark_gone) INTO batch
              -- $1: a record is purged only if its lease ended before this time.
              -- $2: a lease that ended at this time or later leaves a tombstone. With NULL, none does.
              USING contract.expired_before, contract.forgotten_before;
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
