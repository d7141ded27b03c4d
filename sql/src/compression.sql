-- Compresses large bodies with lz4, which is several times faster than the default, pglz. pg_dump does not dump column
-- settings of an extension's tables, so a dump still restores on a server that was built without lz4.
DO $compression$
BEGIN
    ALTER TABLE @extschema@.idempotency_record
        ALTER COLUMN request SET COMPRESSION lz4,
        ALTER COLUMN response SET COMPRESSION lz4,
        ALTER COLUMN recovery_data SET COMPRESSION lz4;
    ALTER TABLE @extschema@.accepted_message ALTER COLUMN message SET COMPRESSION lz4;
    ALTER TABLE @extschema@.processed_message ALTER COLUMN message SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
    -- The columns keep default_toast_compression.
    NULL;
END
$compression$;
