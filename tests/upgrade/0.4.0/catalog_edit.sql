-- The last step of the update to 0.4.0 as it was released. The update to 0.5.0 repairs the databases that ran it.
CREATE FUNCTION @extschema@.idempotency_run_as_owner(command text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_execute(ARRAY[command]);
END;
DO $do$
DECLARE
    counts CONSTANT regprocedure := '@extschema@.idempotency_call_counts()';
    table_owner CONSTANT regrole :=
        (SELECT c.relowner FROM pg_class AS c WHERE c.oid = '@extschema@.idempotency_grant'::regclass);
    initial CONSTANT aclitem[] := (SELECT p.proacl FROM pg_proc AS p WHERE p.oid = counts);
    reader regrole;
BEGIN
    EXECUTE format('ALTER FUNCTION %s OWNER TO %s', '@extschema@.idempotency_run_as_owner'::regproc, table_owner);
    FOR reader IN
        SELECT DISTINCT a.grantee FROM pg_proc AS p, aclexplode(p.proacl) AS a
         WHERE p.oid = '@extschema@.idempotency_counters()'::regprocedure
           AND a.grantee NOT IN (0, p.proowner, table_owner)
    LOOP
        PERFORM @extschema@.idempotency_run_as_owner(format('GRANT EXECUTE ON FUNCTION %s TO %s', counts, reader));
        -- The server has recorded the grant as part of the extension, so pg_dump would omit it.
        UPDATE pg_init_privs SET initprivs = initial WHERE classoid = 'pg_proc'::regclass AND objoid = counts;
        DELETE FROM pg_shdepend
         WHERE dbid = (SELECT d.oid FROM pg_database AS d WHERE d.datname = current_database())
           AND classid = 'pg_proc'::regclass AND objid = counts AND refobjid = reader AND deptype = 'i';
    END LOOP;
END
$do$;
DROP FUNCTION @extschema@.idempotency_run_as_owner(text);
