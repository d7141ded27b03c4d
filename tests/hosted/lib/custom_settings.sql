-- Privileges and storage settings that the switch must keep. test_switch_editions.py creates the roles.
SELECT grant_idempotency('"o''; x"', level, '{*}') FROM unnest('{read, support, operate}'::text[]) AS level;
SELECT grant_idempotency('suspended', 'use', '{*}');
REVOKE USAGE ON SCHEMA idempotency FROM suspended;
GRANT USAGE ON SCHEMA idempotency TO backup, blanket;
GRANT SELECT ON ALL TABLES IN SCHEMA idempotency, public TO backup;
GRANT SELECT (account_id) ON account TO PUBLIC;
GRANT INSERT, UPDATE (balance) ON account TO "o'; x" WITH GRANT OPTION;
GRANT ALL ON ALL FUNCTIONS IN SCHEMA idempotency TO blanket;
GRANT ALL ON idempotency_grant TO blanket;
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO blanket;
ALTER TABLE account CLUSTER ON account_pkey, REPLICA IDENTITY USING INDEX account_pkey;
ALTER TABLE request_result REPLICA IDENTITY NOTHING;
ALTER INDEX idempotency_record_pkey SET (fillfactor = 70), SET TABLESPACE "fast disk";
ALTER TABLE idempotency_record SET TABLESPACE "fast disk", REPLICA IDENTITY FULL,
    SET (autovacuum_vacuum_scale_factor = 0.1, toast.autovacuum_enabled = off),
    ALTER response SET COMPRESSION pglz, ALTER response SET STORAGE MAIN,
    ALTER scope SET STATISTICS 500, ALTER scope SET (n_distinct = -0.5);
