-- Shows how calls access the tables: directly, or with SQL statements.

CREATE FUNCTION @extschema@.idempotency_table_access() RETURNS TABLE (
    table_name text,
    access text,
    reason text
)
LANGUAGE c VOLATILE PARALLEL UNSAFE ROWS 5
AS 'MODULE_PATHNAME', 'idempotency_table_access_0_1';

COMMENT ON FUNCTION @extschema@.idempotency_table_access() IS
    'Lists how calls in the current transaction access each table, direct or spi (plain SQL), and why it is not direct';

CREATE FUNCTION @extschema@.idempotency_last_table_access() RETURNS text
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_last_table_access_0_1';

COMMENT ON FUNCTION @extschema@.idempotency_last_table_access() IS
    'Returns how the latest call of this session accessed its tables, direct or spi (plain SQL); NULL before the first '
    'call';

-- This earlier name is kept, because dumps from before 0.1.0 grant privileges on it.
CREATE FUNCTION @extschema@.idempotency_latest_access() RETURNS text
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_last_table_access_0_1';

COMMENT ON FUNCTION @extschema@.idempotency_latest_access() IS
    'Internal: earlier name of idempotency_last_table_access(), which dumps may still grant';
