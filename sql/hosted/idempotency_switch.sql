-- Replaces the SQL edition of "idempotency" with the extension, in the same schema. See docs/switch-editions.md.
-- Stop the application, and run this file as the owner of the tables:
--
--   psql -X -v schema=idempotency -f idempotency_switch.sql
--
-- One statement makes all changes, so an error or a lost connection leaves the SQL edition in place.
\set ON_ERROR_STOP on
\set QUIET on
\set SHOW_CONTEXT never
\if :{?schema}
\else
    \set schema idempotency
\endif

-- At a higher level, the copy would miss keys that commit while the switch waits for its locks.
BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL idempotency_sql.install_schema = :'schema';
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;
SET LOCAL quote_all_identifiers = off;
SET LOCAL default_tablespace = '';
SET LOCAL statement_timeout = 0;
SET LOCAL lock_timeout = '10s';

DO $switch$
DECLARE
    target CONSTANT text := quote_ident(current_setting('idempotency_sql.install_schema'));
    namespace CONSTANT oid := to_regnamespace(target);
    -- Read before the extension's library is loaded, which discards a value that it cannot read.
    session_timeout CONSTANT text := NULLIF(current_setting('idempotency.wait_timeout', true), '');
    owner regrole;
    edition_version text;
    extension_version text;
    -- The edition's objects in the syntax of DROP, such as 'TABLE account'.
    objects text[];
    tables text[];
    grants text[];
    without_usage regrole[];
    inventory_before text[];
    inventory_after text[];
    problems text;
    command text;
    item text;

    -- The values of idempotency.wait_timeout that can apply in this database. The server's own value is missing if this
    -- session overrides it, because an ordinary role cannot read the configuration files.
    timeouts CURSOR FOR
        WITH configured (place, settings) AS (
            SELECT COALESCE(NULLIF(concat_ws(' in ', 'role ' || NULLIF(setrole, 0)::regrole,
                                             'database ' || quote_ident(datname)), ''), 'all roles'), setconfig
              FROM pg_db_role_setting LEFT JOIN pg_database AS d ON d.oid = setdatabase
             WHERE setdatabase = 0 OR datname = current_database()
            UNION ALL
            SELECT 'function ' || oid::regprocedure, proconfig FROM pg_proc WHERE proconfig IS NOT NULL
        ), stored (place, value) AS (
            SELECT place, option_value FROM configured, pg_options_to_table(settings)
             WHERE lower(option_name) = 'idempotency.wait_timeout'
        )
        TABLE stored
        UNION ALL
        SELECT 'the server or this connection', session_timeout
         WHERE session_timeout IS NOT NULL AND session_timeout NOT IN (SELECT value FROM stored)
         ORDER BY place;

    -- Describes everything that dropping the edition could destroy. The switch compares the result before and after.
    inventory CURSOR FOR
        WITH edition_table AS (
            SELECT * FROM pg_class WHERE relnamespace = namespace AND relname = ANY (tables)
        ), edition_column AS (
            SELECT t.relname, t.relowner, a.* FROM edition_table AS t JOIN pg_attribute AS a ON a.attrelid = t.oid
             WHERE a.attnum > 0 AND NOT a.attisdropped
        ), object AS (
            -- Lower OIDs belong to the system.
            SELECT classid, objid, objsubid FROM pg_depend WHERE objid >= 16384
            EXCEPT
            -- Omit the internal parts of objects, whose names can contain OIDs. A generated column is listed through
            -- its expression.
            SELECT classid, objid, objsubid FROM pg_depend WHERE deptype = 'i' AND classid <> 'pg_attrdef'::regclass
        )
        SELECT ARRAY(
            SELECT i.type || ' ' || i.identity FROM object, pg_identify_object(classid, objid, objsubid) AS i
             WHERE (i.schema ~ '^pg_(temp|toast)') IS NOT TRUE
            UNION ALL
            SELECT concat_ws(' ', format('column %I.%I', relname, attname), format_type(atttypid, atttypmod),
                             CASE WHEN attnotnull THEN 'NOT NULL' END, 'DEFAULT ' || pg_get_expr(adbin, adrelid),
                             CASE WHEN attidentity <> '' THEN 'GENERATED AS IDENTITY' END)
              FROM edition_column LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
            UNION ALL
            -- A constraint can be redefined under its name. The text of the contracts' check varies between releases.
            SELECT format('%s on %I', pg_get_constraintdef(c.oid), t.relname)
              FROM edition_table AS t JOIN pg_constraint AS c ON c.conrelid = t.oid
             WHERE c.contype <> 't' AND c.conname <> 'operation_contract_check'
            UNION ALL
            SELECT format('row-level security on %I', relname) FROM edition_table WHERE relrowsecurity
            UNION ALL
            -- If the owner repeated such a grant, revoking the grantor's privilege would no longer remove it.
            SELECT format('%s privilege on %I that role %s granted', a.privilege_type, p.relname, a.grantor::regrole)
              FROM (SELECT relname, relowner, relacl FROM edition_table
                    UNION ALL SELECT relname, relowner, attacl FROM edition_column) AS p, aclexplode(p.relacl) AS a
             WHERE a.grantor <> p.relowner);
BEGIN
    -- The edition's installer takes this lock too.
    PERFORM pg_advisory_xact_lock(hashtextextended('idempotency_sql.install_schema', 0));

    -- 1. Check the caller and the schema, whose functions will run with the caller's privileges.
    SELECT relowner INTO owner FROM pg_class WHERE relnamespace = namespace AND relname = 'idempotency_record';
    SELECT extnamespace::regnamespace INTO item FROM pg_extension WHERE extname = 'idempotency';
    IF item IS NOT NULL THEN
        RAISE duplicate_object USING MESSAGE = format('extension "idempotency" is already in schema %s', item),
            HINT = CASE WHEN item = target THEN 'There is nothing to switch.'
                        ELSE 'A database can have it only once. If it holds no data that you need, drop it first.' END;
    ELSIF owner IS NULL THEN
        RAISE undefined_object USING MESSAGE = format('the SQL edition is not installed in schema %s', target),
            HINT = 'Connect to the application''s database, and name the edition''s schema with -v schema=NAME.';
    ELSIF pg_get_userbyid(owner) <> current_user THEN
        RAISE insufficient_privilege USING MESSAGE = format('must be owner of the tables in schema %s', target),
            HINT = format('Connect as %s.', owner);
    ELSIF NOT has_database_privilege(current_database(), 'CREATE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied to create extension "idempotency"',
            HINT = format('As the database''s owner, run GRANT CREATE ON DATABASE %I TO %s.',
                          current_database(), owner);
    ELSIF EXISTS (SELECT FROM pg_namespace AS n, aclexplode(n.nspacl) AS a
                   WHERE n.oid = namespace AND a.privilege_type = 'CREATE' AND a.grantee NOT IN (n.nspowner, owner))
    THEN
        RAISE insufficient_privilege USING MESSAGE = format('other roles can create objects in schema %s', target),
            DETAIL = 'Their functions could run with your privileges.',
            HINT = 'Revoke CREATE on the schema, and check that it contains nothing that they have created.';
    ELSIF current_setting('is_superuser')::boolean AND EXISTS (
        SELECT FROM pg_namespace AS n, pg_database AS d, pg_roles AS r
         WHERE n.oid = namespace AND d.datname = current_database() AND NOT r.rolsuper
           AND r.oid = CASE n.nspowner WHEN 'pg_database_owner'::regrole THEN d.datdba ELSE n.nspowner END)
    THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('a superuser cannot switch schema %s, which belongs to an ordinary role', target),
            DETAIL = 'That role could replace a function in the schema, and so become a superuser.',
            HINT = format('Check that the schema contains nothing that its owner has created. '
                          'Then run ALTER SCHEMA %s OWNER TO %s.', target, owner);
    END IF;
    PERFORM set_config('search_path', target || ', pg_temp', true);

    -- 2. Check the versions. Only equal versions are certain to store records in the same format.
    SELECT default_version INTO extension_version FROM pg_available_extensions WHERE name = 'idempotency';
    IF to_regprocedure('idempotency_sql_version()') IS NULL THEN
        edition_version := '0.2.0';
    ELSE
        edition_version := idempotency_sql_version();
    END IF;
    IF extension_version IS NULL THEN
        RAISE feature_not_supported USING MESSAGE = 'extension "idempotency" is not available on this server',
            HINT = 'Install the extension''s files on the server first.';
    ELSIF extension_version <> edition_version THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('the SQL edition has version %s, but the extension has version %s',
                             edition_version, extension_version),
            HINT = 'Update the older one to the version of the other.';
    END IF;

    -- 3. Lock the tables, and check that they are not replicated. Other tables refer to account, so it comes first.
    objects := idempotency_sql_objects();
    tables := ARRAY(SELECT split_part(o, ' ', 2) FROM unnest(objects) AS o
                     WHERE starts_with(o, 'TABLE ') ORDER BY o <> 'TABLE account', o);
    BEGIN
        EXECUTE 'LOCK TABLE ' || array_to_string(tables, ', ');
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        RAISE lock_not_available USING MESSAGE = 'another transaction is using the tables of the SQL edition',
            HINT = 'Stop the application and its jobs, finish any prepared transactions, and run this file again.';
    END;
    SELECT string_agg(r.name, ', ' ORDER BY r.name) INTO problems
      FROM (SELECT format('publication %I', pubname) FROM pg_publication_tables
             WHERE schemaname = current_schema() AND tablename = ANY (tables)
            UNION
            SELECT format('subscription %I', s.subname) FROM pg_subscription AS s
              JOIN pg_subscription_rel ON srsubid = s.oid WHERE srrelid = ANY (tables::regclass[])) AS r (name);
    IF problems IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('the tables of the SQL edition are replicated by %s', problems),
            DETAIL = 'The switch replaces the tables, so replication would stop, or send every row again.',
            HINT = 'Remove the tables from logical replication, and set it up again after the switch.';
    END IF;

    -- 4. Record the access levels, and the objects that must still exist afterward.
    grants := ARRAY(SELECT format('SELECT grant_idempotency(%L::regrole, %L::text, %L::text[], NULL::text)',
                                  role, access, scopes) FROM idempotency_grant);
    without_usage := ARRAY(SELECT role FROM idempotency_grant WHERE NOT has_schema_privilege(role, namespace, 'USAGE'));
    OPEN inventory;
    FETCH inventory INTO inventory_before;
    CLOSE inventory;
    inventory_before := ARRAY(
        SELECT unnest(inventory_before)
        EXCEPT
        SELECT lower(kind) || ' ' || CASE
                   WHEN kind IN ('FUNCTION', 'PROCEDURE')
                   THEN (pg_identify_object('pg_proc'::regclass, to_regprocedure(name), 0)).identity
                   WHEN kind = 'TRIGGER' THEN replace(name, ' ON ', format(' on %s.', target))
                   ELSE target || '.' || name END
          FROM unnest(objects) AS o, split_part(o, ' ', 1) AS kind, substr(o, length(kind) + 2) AS name);

    -- 5. Move the tables aside, and create the extension. The schema stays, with its privileges and other objects.
    FOR item IN SELECT o FROM unnest(objects) AS o WHERE o ~ '^(FUNCTION|PROCEDURE|VIEW|TYPE) ' LOOP
        EXECUTE format('DROP %s CASCADE', regexp_replace(item, ' ', ' IF EXISTS '));
    END LOOP;
    CREATE SCHEMA idempotency_switch;
    FOREACH item IN ARRAY tables LOOP
        EXECUTE format('ALTER TABLE %I SET SCHEMA idempotency_switch', item);
    END LOOP;
    EXECUTE format('CREATE EXTENSION idempotency SCHEMA %s', target);

    -- 6. Check that nothing would be lost. To fail before a long copy, drop the old tables and then roll that back.
    BEGIN
        DROP SCHEMA idempotency_switch CASCADE;
        OPEN inventory;
        FETCH inventory INTO inventory_after;
        CLOSE inventory;
        RAISE SQLSTATE 'ID000';
    EXCEPTION WHEN SQLSTATE 'ID000' THEN
        NULL;
    END;
    SELECT string_agg(lost.name, E'\n' ORDER BY lost.name) INTO problems
      FROM (SELECT unnest(inventory_before) EXCEPT SELECT unnest(inventory_after)) AS lost (name);
    IF problems IS NOT NULL THEN
        RAISE dependent_objects_still_exist USING
            MESSAGE = 'the switch would lose these objects, so nothing was changed', DETAIL = problems,
            HINT = 'Move the data of added columns to another table. Drop or undo what is listed, run this file '
                   'again, and then recreate what you need.';
    END IF;

    -- 7. Check that calls will work as before. CREATE EXTENSION has loaded the library, so set_config() validates a
    -- timeout. A session would ignore an invalid value, and then wait indefinitely.
    FOR timeout IN timeouts LOOP
        BEGIN
            PERFORM set_config('idempotency.wait_timeout', timeout.value, true);
        EXCEPTION WHEN invalid_parameter_value THEN
            problems := concat_ws(E'\n', problems, format('"%s" for %s', timeout.value, timeout.place));
        END;
    END LOOP;
    IF problems IS NOT NULL THEN
        RAISE invalid_parameter_value USING
            MESSAGE = 'the extension cannot read these values of idempotency.wait_timeout, so nothing was changed',
            DETAIL = problems,
            HINT = 'As a superuser, set each to a value that both editions accept, such as 2s, or -1 for no limit. '
                   'Then run this file again.';
    END IF;
    SELECT string_agg(c.oid::regclass::text, ', ' ORDER BY c.relname) INTO problems
      FROM pg_extension AS e
      JOIN pg_depend AS d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
      JOIN pg_class AS c ON (c.tableoid, c.oid) = (d.classid, d.objid)
     WHERE e.extname = 'idempotency' AND c.relrowsecurity;
    IF problems IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('an event trigger enabled row-level security on %s, so nothing was changed', problems),
            DETAIL = format('Calls could fail on those tables. These event triggers are enabled: %s.',
                            (SELECT string_agg(quote_ident(evtname), ', ' ORDER BY evtname)
                               FROM pg_event_trigger WHERE evtenabled <> 'D')),
            HINT = 'Disable that trigger with ALTER EVENT TRIGGER, run this file again, and then enable the trigger.';
    END IF;

    -- 8. Copy the storage settings and the table privileges.
    FOR command IN
        WITH old_relation AS (
            -- This includes the indexes, which ALTER TABLE accepts too.
            SELECT * FROM pg_class
             WHERE relnamespace = to_regnamespace('idempotency_switch')
               AND relname IN (SELECT relname FROM pg_class WHERE relnamespace = namespace)
        ), old_column AS (
            SELECT r.relname, a.* FROM old_relation AS r JOIN pg_attribute AS a ON a.attrelid = r.oid
             WHERE r.relkind = 'r' AND NOT a.attisdropped
        ), old_privilege AS (
            SELECT p.relname, p.attname, a.privilege_type, a.is_grantable,
                   CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS grantee
              FROM (SELECT relname, attname, attacl FROM old_column
                    UNION ALL SELECT relname, NULL, relacl FROM old_relation) AS p, aclexplode(p.attacl) AS a
             WHERE a.grantee <> owner
        )
        SELECT format('ALTER TABLE %I SET (%I = %L)', relname, option_name, option_value)
          FROM old_relation, pg_options_to_table(reloptions)
        UNION ALL
        SELECT format('ALTER TABLE %I SET (toast.%I = %L)', r.relname, option_name, option_value)
          FROM old_relation AS r JOIN pg_class AS t ON t.oid = r.reltoastrelid, pg_options_to_table(t.reloptions)
        UNION ALL
        SELECT format('ALTER TABLE %I SET TABLESPACE %I', relname, spcname)
          FROM old_relation JOIN pg_tablespace AS t ON t.oid = reltablespace
        UNION ALL
        SELECT format('ALTER TABLE %I REPLICA IDENTITY %s', relname, identity)
          FROM old_relation JOIN (VALUES ('f', 'FULL'), ('n', 'NOTHING')) AS i (code, identity) ON code = relreplident
         WHERE relkind = 'r'
        UNION ALL
        SELECT format('ALTER TABLE %I %s %I', t.relname, action, i.relname)
          FROM pg_index JOIN old_relation AS t ON t.oid = indrelid JOIN old_relation AS i ON i.oid = indexrelid,
               LATERAL (VALUES ('CLUSTER ON', indisclustered),
                               ('REPLICA IDENTITY USING INDEX', indisreplident)) AS a (action, is_set)
         WHERE is_set
        UNION ALL
        -- Some server versions also keep an option of their own here.
        SELECT format('ALTER TABLE %I ALTER %I SET (%I = %L)', relname, attname, option_name, option_value)
          FROM old_column, pg_options_to_table(attoptions) WHERE starts_with(option_name, 'n_distinct')
        UNION ALL
        SELECT format('ALTER TABLE %I ALTER %I SET STATISTICS %s', relname, attname, attstattarget)
          FROM old_column WHERE attnum > 0 AND attstattarget >= 0
        UNION ALL
        SELECT format('ALTER TABLE %I ALTER %I SET COMPRESSION %s', relname, attname, method)
          FROM old_column JOIN (VALUES ('p', 'pglz'), ('l', 'lz4')) AS m (code, method) ON code = attcompression
        UNION ALL
        SELECT format('ALTER TABLE %I ALTER %I SET STORAGE %s', relname, attname,
                      CASE attstorage WHEN 'p' THEN 'PLAIN' WHEN 'm' THEN 'MAIN' WHEN 'e' THEN 'EXTERNAL'
                                      ELSE 'EXTENDED' END)
          FROM old_column JOIN pg_type AS t ON t.oid = atttypid WHERE attstorage <> typstorage
        UNION ALL
        SELECT format('GRANT %s %s ON %I TO %s %s', privilege_type, '(' || quote_ident(attname) || ')', relname,
                      grantee, CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END)
          FROM old_privilege
        UNION ALL
        -- A role that makes backups, and so can read the secret, now also needs the table of access levels.
        SELECT format('GRANT SELECT ON idempotency_grant TO %s', grantee) FROM old_privilege
         WHERE relname = 'idempotency_provider_secret' AND privilege_type = 'SELECT' AND attname IS NULL
    LOOP
        EXECUTE command;
    END LOOP;

    -- 9. Copy the rows, except for the purge's progress, which refers to blocks of the old tables.
    FOREACH item IN ARRAY array_remove(tables, 'idempotency_purge_state') LOOP
        SELECT format('INSERT INTO %1$I (%2$s) SELECT %2$s FROM idempotency_switch.%1$I',
                      item, string_agg(quote_ident(attname), ', ')) INTO command
          FROM pg_attribute
         WHERE attrelid = format('idempotency_switch.%I', item)::regclass AND attnum > 0 AND NOT attisdropped;
        EXECUTE command;
        EXECUTE format('ANALYZE %I', item);
    END LOOP;
    DROP SCHEMA idempotency_switch CASCADE;

    -- 10. Grant the access levels. That also grants USAGE on the schema, which must not readmit a role that lacked it.
    FOREACH command IN ARRAY grants LOOP
        EXECUTE command;
    END LOOP;
    FOR item IN SELECT r FROM unnest(without_usage) AS r WHERE has_schema_privilege(r, namespace, 'USAGE') LOOP
        EXECUTE format('REVOKE USAGE ON SCHEMA %s FROM %s', target, item);
    END LOOP;
END
$switch$;
COMMIT;
\echo Schema :schema now contains the extension.
