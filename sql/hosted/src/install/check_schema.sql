-- Rejects a schema that is unsuitable, or in which another role could run code with the privileges of this one.
-- Sets records.
DECLARE
    owner pg_catalog.name;
    schema_owner pg_catalog.text;
BEGIN
    records := to_regclass(target || '.idempotency_record');
    SELECT pg_get_userbyid(c.relowner) INTO owner FROM pg_class AS c WHERE c.oid = records;

    -- Two dollar signs or at signs in the name could form a dollar quote or a placeholder.
    -- In search_path, "$user" means the current user's schema even when it is quoted.
    IF target ~ '[$@].*[$@]|^pg_' OR target = '"$user"' THEN
        RAISE invalid_schema_name USING MESSAGE = 'cannot install "idempotency" in schema ' || target,
            HINT = 'Use a schema that is not a system schema and has no dollar signs or at signs in its name.';
    ELSIF EXISTS (SELECT FROM pg_depend AS d
                   WHERE d.classid = 'pg_class'::regclass AND d.objid = records AND d.deptype = 'e') THEN
        RAISE duplicate_object USING MESSAGE = 'schema ' || target || ' contains extension "idempotency"',
            HINT = 'Update it with ALTER EXTENSION idempotency UPDATE.';
    ELSIF owner <> current_user THEN
        RAISE insufficient_privilege USING
            MESSAGE = 'must be owner of the tables of "idempotency" in schema ' || target,
            HINT = 'Connect as ' || quote_ident(owner) || '. If that role cannot log in, use SET ROLE from a member '
                   'that has no other privileges, because a function in the schema could switch back to that member.';
    ELSIF EXISTS (SELECT FROM pg_namespace AS n, aclexplode(n.nspacl) AS a
                   WHERE n.oid = namespace AND a.privilege_type = 'CREATE'
                     AND a.grantee NOT IN (n.nspowner, quote_ident(current_user)::regrole)) THEN
        RAISE insufficient_privilege USING MESSAGE = 'other roles can create objects in schema ' || target,
            HINT = 'Their functions could run with your privileges. '
                   'Use a dedicated schema, or revoke CREATE on this one.';
    END IF;
    -- The owner of a schema can drop and replace every function in it.
    SELECT r.oid::regrole INTO schema_owner FROM pg_namespace AS n, pg_database AS d, pg_roles AS r
     WHERE n.oid = namespace AND d.datname = current_database()
       AND r.oid = CASE n.nspowner WHEN 'pg_database_owner'::regrole THEN d.datdba ELSE n.nspowner END
       AND NOT r.rolsuper AND (SELECT u.rolsuper FROM pg_roles AS u WHERE u.rolname = current_user);
    IF FOUND THEN
        RAISE insufficient_privilege USING
            MESSAGE = 'a superuser cannot install "idempotency" in schema ' || target || ', which belongs to '
                      || schema_owner,
            DETAIL = 'That role could replace a function in the schema, and so become a superuser.',
            HINT = CASE WHEN records IS NULL THEN 'Connect as ' || schema_owner || ', or name a new schema in the '
                                                  'setting idempotency_sql.install_schema.'
                        ELSE 'Check that the schema contains nothing that ' || schema_owner || ' has created. Then run '
                             'ALTER SCHEMA ' || target || ' OWNER TO ' || quote_ident(current_user) || '.' END;
    END IF;
END;
