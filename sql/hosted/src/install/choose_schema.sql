-- Sets target to the quoted name of the schema to install into, and namespace to its OID. Creates a schema that the
-- caller has named.
DECLARE
    first_entry pg_catalog.text;
    -- A schema that already has an installation.
    other_schema pg_catalog.text;
BEGIN
    IF target IS NULL THEN
        -- No schema was named, so prefer the first one on the search_path that has an installation.
        SELECT s.name INTO target FROM unnest(visible_schemas) WITH ORDINALITY AS s (name, n)
         WHERE to_regclass(quote_ident(s.name) || '.idempotency_record') IS NOT NULL ORDER BY s.n LIMIT 1;
    ELSIF to_regnamespace(quote_ident(target)) IS NULL THEN
        -- The packages and the manual name the schema idempotency by default, so the caller may not have chosen it.
        SELECT min(p.pronamespace::regnamespace::text) INTO other_schema
          FROM pg_proc AS p JOIN pg_class AS c ON c.relnamespace = p.pronamespace AND c.relname = 'idempotency_record'
         WHERE target = 'idempotency' AND p.proname = 'debit_once' AND c.relpersistence <> 't';
        IF other_schema IS NOT NULL THEN
            RAISE duplicate_object USING MESSAGE = '"idempotency" is already installed in schema ' || other_schema,
                DETAIL = 'A second installation would not have its keys, so retries would run again.',
                HINT = 'Name that schema instead, with a package in the option schema of the installer and of every '
                       'call. For a separate installation, first run CREATE SCHEMA idempotency.';
        END IF;
        EXECUTE 'CREATE SCHEMA ' || quote_ident(target);
    END IF;
    IF target IS NULL THEN
        target := visible_schemas[1];
        -- Check that the schema is the first entry of search_path. The server skips entries that do not exist, so a
        -- mistyped name would select the next one.
        first_entry := (regexp_match(caller_path, E'^\\s*(("[^"]*")+|[^,\\s]+)'))[1];
        IF target IS NULL
           OR first_entry NOT IN ('$user', '"$user"')
              AND to_regnamespace(first_entry) IS DISTINCT FROM to_regnamespace(quote_ident(target)) THEN
            RAISE invalid_schema_name USING
                MESSAGE = 'the first schema of search_path does not exist or is not accessible',
                HINT = 'Create the schema, or name one in the setting idempotency_sql.install_schema.';
        END IF;
        -- A pooler can drop the caller's search_path, and migration tools set it to public. Neither may cause a second
        -- installation, in which every key would look unused.
        SELECT c.relnamespace::regnamespace INTO other_schema FROM pg_class AS c
         WHERE c.relname = 'idempotency_record' AND c.relpersistence <> 't'
           AND (is_default_path OR target = 'public' AND c.relnamespace IN (
                   SELECT p.pronamespace FROM pg_proc AS p WHERE p.proname = 'debit_once'))
         ORDER BY c.relnamespace::regnamespace::text <> 'idempotency';
        SELECT n.oid INTO namespace FROM pg_namespace AS n
         WHERE target = 'public' AND n.nspname = 'idempotency' AND pg_get_userbyid(n.nspowner) = current_user;
        -- Use the caller's schema idempotency if it has an installation, or if it is empty and there is none.
        IF FOUND AND (other_schema = 'idempotency' OR other_schema IS NULL AND NOT EXISTS (
               SELECT FROM pg_depend AS d
                WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = namespace AND d.deptype = 'n')) THEN
            target := 'idempotency';
        ELSIF other_schema IS NOT NULL THEN
            RAISE duplicate_object USING
                MESSAGE = '"idempotency" is installed in schema ' || other_schema
                          || ', which is not on the search_path',
                HINT = 'Name the schema to install or update in the setting idempotency_sql.install_schema.';
        END IF;
    END IF;
    target := quote_ident(target);
    namespace := target::regnamespace;
END;
