-- Summaries of block ranges, which let a purge skip the ranges in which nothing can be due. They only select the blocks
-- to read, so an outdated summary can delay a deletion but never cause one. Calls neither read nor write them.
--
-- A range has 128 blocks. Only the purge that has locked a table's row in idempotency_purge_state changes its
-- summaries.

CREATE TABLE @extschema@.idempotency_purge_summary (
    relation regclass NOT NULL,
    first_block int8,
    valid_during tstzrange,
    fingerprint int8,
    CONSTRAINT idempotency_purge_summary_key UNIQUE (relation, first_block)
);
-- A publication FOR ALL TABLES needs a replica identity.
ALTER TABLE @extschema@.idempotency_purge_summary REPLICA IDENTITY FULL;
CREATE TRIGGER idempotency_purge_summary_replicated
    BEFORE INSERT OR UPDATE OR DELETE ON @extschema@.idempotency_purge_summary
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_keep_local();
ALTER TABLE @extschema@.idempotency_purge_summary ENABLE REPLICA TRIGGER idempotency_purge_summary_replicated;

-- This table is not dumped, because block numbers change in a restore.
COMMENT ON TABLE @extschema@.idempotency_purge_summary IS 'Ranges of 128 blocks that a purge may skip';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.relation IS 'Table or partition';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.first_block IS
    'First block of the range; NULL requests a full scan of the table';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.valid_during IS
    'Period in which no record in the range can be due, at most one day';
COMMENT ON COLUMN @extschema@.idempotency_purge_summary.fingerprint IS
    'Hash of the retentions and the table file for which the summary was computed';
COMMENT ON CONSTRAINT idempotency_purge_summary_key ON @extschema@.idempotency_purge_summary IS 'One summary per range';
COMMENT ON INDEX @extschema@.idempotency_purge_summary_key IS 'Used to find the next range to read';
COMMENT ON TRIGGER idempotency_purge_summary_replicated ON @extschema@.idempotency_purge_summary IS
    'Skips replicated rows: block numbers are those of this server';

CREATE FUNCTION @extschema@.idempotency_reset_summaries(table_name text) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Insert a marker that invalidates the summaries. Deleting them would wait for a running purge, and would miss
    -- those that it writes before this transaction commits.
    INSERT INTO @extschema@.idempotency_purge_summary (relation)
    SELECT COALESCE(p.relid, c.oid)
      FROM pg_class AS s
      JOIN pg_class AS c ON c.relnamespace = s.relnamespace AND c.relname = table_name
      LEFT JOIN LATERAL pg_partition_tree(c.oid) AS p ON p.isleaf
     WHERE s.oid = '@extschema@.idempotency_purge_summary'::regclass;
END;
COMMENT ON FUNCTION @extschema@.idempotency_reset_summaries(text) IS
    'Internal: makes the next purge read a whole table, after records were written with past times';

CREATE FUNCTION @extschema@.idempotency_retentions() RETURNS jsonb
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT COALESCE(jsonb_object_agg(c.operation, ARRAY[date_part('epoch', c.retention)::numeric,
                                                        date_part('epoch', c.tombstone_retention)::numeric]), '{}')
      FROM @extschema@.operation_contract AS c
     WHERE c.retention IS NOT NULL;
END;
COMMENT ON FUNCTION @extschema@.idempotency_retentions() IS
    'Internal: retention and tombstone retention in seconds, for each operation that has a retention';

CREATE FUNCTION @extschema@.idempotency_summary_fingerprint(records regclass, retentions jsonb) RETURNS int8
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT hashtextextended(retentions::text, pg_relation_filenode(records)::int8);
END;
COMMENT ON FUNCTION @extschema@.idempotency_summary_fingerprint(regclass, jsonb) IS
    'Internal: hash that changes when a retention changes or the table is rewritten';

CREATE FUNCTION @extschema@.idempotency_expire_summaries(records regclass) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    DELETE FROM @extschema@.idempotency_purge_summary AS s
     WHERE s.relation = records
       AND (NOT s.valid_during @> clock_timestamp()
            OR s.fingerprint <> (SELECT @extschema@.idempotency_summary_fingerprint(records,
                @extschema@.idempotency_retentions()))
            OR EXISTS (SELECT FROM @extschema@.idempotency_purge_summary AS r
                        WHERE r.relation = records AND r.first_block IS NULL));
END;
COMMENT ON FUNCTION @extschema@.idempotency_expire_summaries(regclass) IS
    'Internal: deletes the summaries of a table that are no longer valid, at the start of a round';

CREATE FUNCTION @extschema@.idempotency_drop_summaries(records regclass, tombstones tid[]) RETURNS void
LANGUAGE sql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    DELETE FROM @extschema@.idempotency_purge_summary AS s
     WHERE s.relation = records
       AND s.first_block = ANY (ARRAY(SELECT DISTINCT (t::text::point)[0]::int8 / 128 * 128
                                        FROM unnest(tombstones) AS t));
END;
COMMENT ON FUNCTION @extschema@.idempotency_drop_summaries(regclass, tid[]) IS
    'Internal: deletes the summaries of the ranges into which a purge has written tombstones';

CREATE FUNCTION @extschema@.idempotency_next_blocks(
    records regclass,
    INOUT start_block int8,
    INOUT end_block int8
) RETURNS record
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
-- Force index scans, because the planner's statistics may date from when there were no summaries.
SET enable_seqscan = off
BEGIN ATOMIC
    SELECT f.block,
           LEAST(end_block, (SELECT s.first_block FROM @extschema@.idempotency_purge_summary AS s
                              WHERE s.relation = records AND s.first_block > f.block ORDER BY s.first_block LIMIT 1))
      FROM COALESCE((SELECT GREATEST(r.block, start_block)
                       FROM (SELECT generate_series(start_block / 128 * 128, end_block - 1, 128)) AS r (block)
                      WHERE (SELECT true FROM @extschema@.idempotency_purge_summary AS s
                              WHERE s.relation = records AND s.first_block = r.block) IS NULL
                      LIMIT 1), end_block) AS f (block);
END;
COMMENT ON FUNCTION @extschema@.idempotency_next_blocks(regclass, int8, int8) IS
    'Internal: first run of blocks without a summary from start_block up to, but not including, end_block';
