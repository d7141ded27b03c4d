-- The installed version and its objects. They are recorded in functions, because a table would be part of a data-only
-- dump, which must load into the extension.

CREATE FUNCTION @extschema@.idempotency_sql_version() RETURNS text
LANGUAGE sql STABLE PARALLEL SAFE
RETURN '@version@';

CREATE FUNCTION @extschema@.idempotency_sql_objects() RETURNS text[]
LANGUAGE sql STABLE PARALLEL SAFE
RETURN @objects@::text[];
