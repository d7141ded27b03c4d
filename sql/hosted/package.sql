-- The script that the packages' installers run. Unlike idempotency.sql, it names its schema, and it succeeds without a
-- change if that schema already serves the package, so that one migration works in every environment.
--
-- `make generate` fills in the versions and writes the script into each package, without these comments. The package
-- replaces @schema@ by the name in hexadecimal, in which nothing can be mistaken for a quote or a placeholder, and
-- @edition@ by idempotency.sql. The script is a single statement, so it needs no transaction block or session state.
DO $package$
DECLARE
    -- These declarations are read with the caller's search_path, so they use only qualified names.
    caller_path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
    caller_target CONSTANT pg_catalog.text := pg_catalog.current_setting('idempotency_sql.install_schema', true);
    target CONSTANT pg_catalog.name := pg_catalog.convert_from(pg_catalog.decode('@schema@', 'hex'), 'UTF8');
    package_version CONSTANT pg_catalog.int4[] := pg_catalog.string_to_array('@version@', '.');
    oldest_extension CONSTANT pg_catalog.int4[] := pg_catalog.string_to_array('@oldest_extension@', '.');
    namespace pg_catalog.oid;
    extension pg_catalog.record;
    installed pg_catalog.record;
    failure pg_catalog.text;
    detail pg_catalog.text;
    hint pg_catalog.text;
BEGIN
    SET LOCAL search_path = pg_catalog, pg_temp;
    IF target = '' THEN
        RAISE invalid_schema_name USING MESSAGE = 'the schema for "idempotency" must not be an empty string',
            HINT = 'Pass the name of a schema, such as "idempotency".';
    END IF;
    -- idempotency.sql takes the same lock. Without it, a newer package could update the schema after the checks below.
    PERFORM pg_advisory_xact_lock(hashtextextended('idempotency_sql.install_schema', 0));

    SELECT n.oid INTO namespace FROM pg_namespace AS n WHERE n.nspname = target;
    SELECT e.extnamespace AS namespace, e.extversion AS version INTO extension
      FROM pg_extension AS e WHERE e.extname = 'idempotency';
    -- Read the version from the function's definition. A call would need privileges, and would run the code of the
    -- schema's owner as the caller.
    SELECT substring(COALESCE(pg_get_function_sqlbody(p.oid), p.prosrc) FROM '''([0-9.]+)''') AS version,
           pg_get_userbyid(p.proowner) AS owner
      INTO installed
      FROM pg_proc AS p WHERE p.pronamespace = namespace AND p.proname = 'idempotency_sql_version' AND p.pronargs = 0;

    IF extension.namespace = namespace THEN
        IF string_to_array(extension.version, '.')::int4[] < oldest_extension THEN
            RAISE object_not_in_prerequisite_state USING
                MESSAGE = 'extension "idempotency" has version ' || extension.version
                          || ', but this package needs @oldest_extension@ or later',
                HINT = 'Install a newer release on the server. Then, as the owner, run ALTER EXTENSION idempotency '
                       'UPDATE and SELECT ' || quote_ident(target) || '.idempotency_sync_grants() in one transaction.';
        END IF;
        RAISE NOTICE USING MESSAGE = 'schema ' || quote_ident(target) || ' contains extension "idempotency", skipping';
    -- At the package's own version, the owner runs idempotency.sql for its repairs. Other roles have nothing to do.
    ELSIF string_to_array(installed.version, '.')::int4[] > package_version
          OR installed.version = '@version@' AND installed.owner <> current_user THEN
        RAISE NOTICE USING MESSAGE = 'schema ' || quote_ident(target) || ' contains "idempotency" '
                                     || installed.version || ', owned by ' || installed.owner || ', skipping';
    ELSE
        IF extension.namespace IS NOT NULL AND installed.version IS NULL THEN
            RAISE WARNING USING
                MESSAGE = 'installing the SQL edition in schema ' || quote_ident(target)
                          || ', although extension "idempotency" is in schema ' || extension.namespace::regnamespace,
                DETAIL = 'The two installations do not share keys.',
                HINT = 'To use the extension, pass its schema to the installer and to the package''s other functions.';
        END IF;
        PERFORM set_config('idempotency_sql.install_schema', target, true);
        BEGIN
            EXECUTE $edition$
@edition@
$edition$;
        EXCEPTION WHEN OTHERS THEN
            -- Raise the error without its context, which quotes the whole edition.
            GET STACKED DIAGNOSTICS failure = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
            RAISE USING ERRCODE = SQLSTATE, MESSAGE = failure,
                DETAIL = COALESCE(NULLIF(detail, ''), 'The installer of "idempotency" has changed nothing.'),
                HINT = COALESCE(NULLIF(hint, ''), 'Correct the cause, and run the installer again.');
        END;
        PERFORM set_config('idempotency_sql.install_schema', COALESCE(caller_target, ''), true);
    END IF;
    PERFORM set_config('search_path', caller_path, true);
END
$package$;
