-- The comments of public routines for which the extension's text does not hold. The generator copies the others.

COMMENT ON FUNCTION @extschema@.idempotency_sql_version() IS 'Returns the installed version of the SQL edition';

COMMENT ON FUNCTION @extschema@.grant_idempotency(regrole, text, text[], text) IS
    'Grants a role access use, read, support or operate; scopes must be {*}, for all scopes. Also grants USAGE on a '
    'dedicated schema. Errors: 0A000 other scopes, or a scope_setting, 22023 invalid argument, 42501 not the owner';

COMMENT ON FUNCTION @extschema@.idempotency_sync_grants() IS
    'Completes the privileges of each role that has an access level, and revokes accidental privileges, such as those '
    'of GRANT EXECUTE ON ALL FUNCTIONS. Errors: 42501 not the owner';

COMMENT ON FUNCTION @extschema@.configure_operation(text, jsonb) IS
    'Creates the contract of an operation or changes the named settings; JSON null resets a setting to its default. '
    'Errors: 0A000 a setting that this edition lacks, 22023 unknown setting or invalid value, 42501 not the owner';
