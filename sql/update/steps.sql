-- Steps of the update from 0.4.0 that cannot be derived. See "Changing the SQL interface" in CONTRIBUTING.md.

-- Covers: DO do
-- The frame locks the schema's name, as the install script does.

-- Covers: COMMENT ON FUNCTION define_operation
-- Covers: COMMENT ON FUNCTION alter_operation
-- These comments now name the arguments, and are derived under that name.

DROP FUNCTION @extschema@.idempotency_import_cast(anycompatible, anyelement);

-- The original update to 0.4.0 could leave dependencies of this function on roles that have no initial privilege on it,
-- so that those roles cannot be dropped. Only dropping the function removes them. idempotency_metrics is replaced below
-- and then calls the new function, which its readers get from idempotency_sync_grants().
DO $do$
BEGIN
    IF EXISTS (
        SELECT FROM pg_shdepend AS d JOIN pg_database AS b ON b.oid = d.dbid AND b.datname = current_database()
         WHERE d.classid = 'pg_proc'::regclass AND d.objid = '@extschema@.idempotency_call_counts()'::regprocedure
           AND d.deptype = 'i'
           AND NOT EXISTS (SELECT FROM pg_init_privs AS i, aclexplode(i.initprivs) AS a
                            WHERE (i.classoid, i.objoid) = (d.classid, d.objid)
                              AND d.refobjid IN (a.grantee, a.grantor))
    ) THEN
        ALTER FUNCTION @extschema@.idempotency_call_counts() RENAME TO idempotency_call_counts_0_4;
        CREATE FUNCTION @extschema@.idempotency_call_counts() RETURNS TABLE (
            operation text, counted_since timestamptz, executed int8, replayed int8, refused int8, mismatched int8,
            gone int8, waited int8, in_progress int8, oldest_replay int8, without_key int8, not_counted_because text
        )
        LANGUAGE c STABLE PARALLEL UNSAFE ROWS 20
        AS 'MODULE_PATHNAME', 'idempotency_call_counts_0_4';
        COMMENT ON FUNCTION @extschema@.idempotency_call_counts() IS
            'Internal: calls that this server has counted, for idempotency_metrics; '
            'or one row with the reason why it has not';
    END IF;
END
$do$;

-- Covers: TABLE idempotency_late_transaction
-- Locks: idempotency_late_transaction
-- The default is set separately, because the start of the transactions that are already listed is not known.
ALTER TABLE @extschema@.idempotency_late_transaction ADD COLUMN started_at timestamptz, ADD COLUMN ignores_range bool;
ALTER TABLE @extschema@.idempotency_late_transaction ALTER COLUMN started_at SET DEFAULT transaction_timestamp();

-- Covers: INDEX idempotency_late_transaction_period_idx
CREATE INDEX idempotency_late_transaction_period_idx ON @extschema@.idempotency_late_transaction USING gist (
    tstzrange(LEAST(started_at, seen_at), seen_at))
 WHERE started_at IS NOT NULL;

-- Derived definitions run here.

DROP FUNCTION IF EXISTS @extschema@.idempotency_call_counts_0_4();
