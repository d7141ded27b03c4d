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

-- An import writes records with past times, which can be due in a range that a summary lets the purge skip. So imports,
-- like reset_purge_summaries(), call this function. It inserts a marker, a row without first_block, for the named table
-- or for each of its leaf partitions. The next round finds the marker, and deletes all summaries of that table.
CREATE FUNCTION @extschema@.idempotency_reset_summaries(table_name text) RETURNS void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- Deleting the summaries here would wait for a running purge, and would miss those that it writes before this
    -- transaction commits. The row s of pg_class only supplies the extension's schema.
    INSERT INTO @extschema@.idempotency_purge_summary (relation)
    SELECT COALESCE(p.relid, c.oid)
      FROM pg_class AS s
      JOIN pg_class AS c ON c.relnamespace = s.relnamespace AND c.relname = table_name
      LEFT JOIN LATERAL pg_partition_tree(c.oid) AS p ON p.isleaf
     WHERE s.oid = '@extschema@.idempotency_purge_summary'::regclass;
END;
COMMENT ON FUNCTION @extschema@.idempotency_reset_summaries(text) IS
    'Internal: makes the next purge read a whole table, after records were written with past times';

-- Returns an object such as {"pay:v1": [86400, null]}, which maps each operation to its retention and its tombstone
-- retention, in seconds. An operation without a retention is never purged, and is left out. As one value, the
-- retentions can be hashed into a summary's fingerprint.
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

-- A summary is valid only for the retentions and the block numbers for which it was computed. So this function hashes
-- the result of idempotency_retentions(), with the table's file number as the seed. A rewrite, such as VACUUM FULL,
-- moves the records to other blocks and also changes that number.
CREATE FUNCTION @extschema@.idempotency_summary_fingerprint(records regclass, retentions jsonb) RETURNS int8
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT hashtextextended(retentions::text, pg_relation_filenode(records)::int8);
END;
COMMENT ON FUNCTION @extschema@.idempotency_summary_fingerprint(regclass, jsonb) IS
    'Internal: hash that changes when a retention changes or the table is rewritten';

-- A purge calls this function when a round reaches the given table or partition. A summary is deleted if its period has
-- ended or its fingerprint has changed. After a marker from idempotency_reset_summaries(), all the table's rows are
-- deleted, including the marker.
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

-- When a purge turns a record into a tombstone, the new row version can land in any block. That block's summary does
-- not account for it, and could make later rounds skip the tombstone when it is due. So the purge passes the ctids of
-- its new tombstones to this function, which deletes the summaries of their ranges, so that those are read again.
CREATE FUNCTION @extschema@.idempotency_drop_summaries(records regclass, tombstones tid[]) RETURNS void
LANGUAGE sql VOLATILE STRICT PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    DELETE FROM @extschema@.idempotency_purge_summary AS s
     WHERE s.relation = records
       -- A tid has no accessor for its block, but its text (block,item) is also a valid point. The integer division
       -- rounds the block down to the start of its range of 128 blocks.
       AND s.first_block = ANY (ARRAY(SELECT DISTINCT (t::text::point)[0]::int8 / 128 * 128
                                        FROM unnest(tombstones) AS t));
END;
COMMENT ON FUNCTION @extschema@.idempotency_drop_summaries(regclass, tid[]) IS
    'Internal: deletes the summaries of the ranges into which a purge has written tombstones';

-- Before each batch, a purge passes the blocks that it has yet to read, and this function narrows them to the first
-- stretch that no summary covers.
--
-- The new start, f.block, is in the first range without a summary. The new end is the start of the next range that has
-- one. If all ranges have a summary, both results are end_block.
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
                      -- Unlike NOT EXISTS, this cannot become a join, so the ranges are tried in order.
                      WHERE (SELECT true FROM @extschema@.idempotency_purge_summary AS s
                              WHERE s.relation = records AND s.first_block = r.block) IS NULL
                      LIMIT 1), end_block) AS f (block);
END;
COMMENT ON FUNCTION @extschema@.idempotency_next_blocks(regclass, int8, int8) IS
    'Internal: first run of blocks without a summary from start_block up to, but not including, end_block';
