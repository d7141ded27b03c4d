-- Adds the tables and views that must change to changed. It works in a subtransaction, which is rolled back to
-- release its locks.
DECLARE
    definition pg_catalog.text[];
    view_name pg_catalog.text;
BEGIN
    IF installed_version IS NOT NULL THEN
        BEGIN
            EXECUTE COALESCE(locks[1], '');
            FOREACH definition SLICE 1 IN ARRAY definitions LOOP
                IF definition[1] ~ ('^FUNCTION idempotency_(sql_parts|words|drift|may_write|has_added_code|'
                                    || 'has_write_privilege|'
                                    || '(added|reached|unsafe)_triggers)[(]') THEN
                    -- The comparison below needs the new versions of these functions.
                    EXECUTE definition[2];
                ELSIF starts_with(definition[1], 'VIEW ') AND installed_version = '@version@'
                      AND new_objects = '{}' AND objects @> old_objects AND changed = '{}' THEN
                    -- Only the server can normalize a definition, so create a copy of the view to compare with.
                    view_name := substr(definition[1], 6);
                    -- Replace "OR REPLACE VIEW schema.name", which starts at character 8, after "CREATE ".
                    EXECUTE overlay(definition[2] PLACING 'VIEW idempotency_trial' FROM 8
                                    FOR length('OR REPLACE VIEW ' || target || '.' || view_name));
                    changed := changed || ARRAY(
                        SELECT definition[1] FROM pg_class AS a, pg_class AS b
                         WHERE a.oid = to_regclass(view_name) AND b.oid = to_regclass('idempotency_trial')
                           AND (pg_get_viewdef(a.oid), a.reloptions)
                               IS DISTINCT FROM (pg_get_viewdef(b.oid), b.reloptions));
                    DROP VIEW idempotency_trial;
                ELSIF starts_with(definition[1], 'VIEW ') THEN
                    -- The view may depend on an object that has yet to change.
                    changed := changed || ARRAY(SELECT o FROM unnest(old_objects) AS o WHERE starts_with(o, 'VIEW '));
                END IF;
            END LOOP;
            changed := changed || ARRAY(
                SELECT 'TABLE ' || d.table_name FROM idempotency_drift() AS d
                 WHERE to_regclass(d.table_name) IS NOT NULL
                   AND (d.is_quick OR 'INDEX ' || split_part(d.change, '"', 2) = ANY (new_objects)));
            RAISE SQLSTATE 'ID000';
        EXCEPTION WHEN SQLSTATE 'ID000' THEN
            NULL;
        END;
    END IF;
END;
