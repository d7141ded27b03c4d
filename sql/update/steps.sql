-- Steps of the update from 0.6.0 that cannot be derived. See "Changing the SQL interface" in CONTRIBUTING.md.

-- The table's constraint stays. The server passes it NULL for the new column, as a new installation does explicitly.
-- Covers: TABLE operation_contract
-- Locks: operation_contract
ALTER TABLE @extschema@.operation_contract ADD COLUMN reconcile bool;

-- On Citus, this script runs on every node without propagating its statements, so it also alters the node's shard.
DO $do$
DECLARE
    shard text;
BEGIN
    IF to_regclass('pg_catalog.pg_dist_shard') IS NULL THEN
        RETURN;
    END IF;
    FOR shard IN
        SELECT concat('@extschema@.operation_contract_', s.shardid)
          FROM pg_dist_shard AS s JOIN pg_dist_placement USING (shardid) JOIN pg_dist_local_group USING (groupid)
         WHERE s.logicalrelid = '@extschema@.operation_contract'::regclass
    LOOP
        -- The owner could have replaced the shard, and altering a partitioned table would evaluate its key.
        EXECUTE format('LOCK TABLE ONLY %s', shard);
        IF pg_get_partkeydef(shard::regclass) IS NOT NULL THEN
            RAISE object_not_in_prerequisite_state USING
                MESSAGE = format('cannot update extension "idempotency": table %s is partitioned', shard),
                HINT = 'Undo that change and repeat the update, or restore a dump into a new database.';
        END IF;
        EXECUTE format('ALTER TABLE %s ADD COLUMN reconcile bool', shard);
    END LOOP;
END
$do$;

-- Derived definitions run here.
