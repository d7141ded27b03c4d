#!/usr/bin/env bash
# A function or view that a tool recreates under default privileges gives no access. See also wholesale_privileges.sh.
#
# The SQL edition stores a role's access level as privileges on two marker functions, idempotency_access_LEVEL and
# idempotency_attempt_for_LEVEL. No level includes grant_idempotency(), so a privilege on it reveals a wholesale grant.
# SQLSTATE 42501 is insufficient_privilege, 55000 is object_not_in_prerequisite_state.
# Commands run as tenant, the owner of the database, unless they name another role.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=error'

# Default privileges name app (level use), operator (level read) and stranger (no level).
# The role single has a deliberate grant on one function.
run -U postgres -c 'CREATE ROLE stranger LOGIN' -c 'CREATE ROLE single LOGIN' -c 'CREATE ROLE harmless ROLE stranger'
# Without PUBLIC's privilege, nothing in a recreated function's ACL shows where its privileges came from.
run -c 'ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC' \
    -c 'ALTER DEFAULT PRIVILEGES IN SCHEMA idempotency GRANT EXECUTE ON FUNCTIONS TO stranger, operator, app' \
    -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO stranger, operator, app'
install_edition sql
grant app use operator read
run <<'SQL'
GRANT EXECUTE ON FUNCTION find_position TO single;
INSERT INTO account VALUES (1, 100);
SELECT FROM begin_attempt('s', 'a:v1', 'k', '1');
CREATE SCHEMA tool;
GRANT USAGE ON SCHEMA tool TO PUBLIC;
-- Gives objects the privileges that recreating them would, without the need to recreate their dependents.
CREATE PROCEDURE tool.recreate(pattern text) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE (SELECT string_agg(format('REVOKE ALL ON %1$s FROM single; GRANT ALL ON %1$s TO stranger, operator, app', target), ';')
               FROM idempotency_sql_acls() WHERE object ~ pattern AND object !~ '^TABLE');
END $$;
CREATE VIEW tool.privilege AS
    SELECT o.object, a.grantee::regrole, a.privilege_type FROM idempotency_sql_acls() AS o, aclexplode(o.acl) AS a
     WHERE a.grantee::regrole::text <> 'single';
CREATE TABLE tool.granted AS TABLE tool.privilege;
SQL
changed_privileges() {
    run -c '(TABLE tool.privilege EXCEPT TABLE tool.granted) UNION ALL (TABLE tool.granted EXCEPT TABLE tool.privilege)'
}
DEBIT="SELECT debit_once(1, 'k', 1)"
POSITION="SELECT find_position('s', 't') IS NULL"
SYNC='SELECT idempotency_sync_grants()'
REVOKED='WARNING:  revoked privileges on "idempotency" that no access level gives from'
# only_app_can_debit SITUATION [ERROR]: by default, the other roles may execute debit_once(), which rejects them itself.
only_app_can_debit() {
    for role in stranger operator; do
        check "$1, $role cannot debit" "${2:-$(no_access $role)}" "$(until_rejection run -U $role -c "$DEBIT")"
    done
    check "$1, app can debit" '{"balance": 99}' "$(run -U app -c "$DEBIT")"
}

# A tool recreates one function.
definition=$(run -c "SELECT pg_get_functiondef('debit_once'::regproc)")
run -c 'DROP FUNCTION debit_once' -c "$definition"
only_app_can_debit 'with debit_once recreated'
check 'a superuser is rejected after SET ROLE' "$(no_access stranger)" \
    "$(until_rejection run -U postgres -c 'SET ROLE stranger' -c "$DEBIT")"
check 'stranger gains nothing from its own SECURITY DEFINER function' \
    'ERROR:  role "harmless" has no access from grant_idempotency() for this call' \
    "$(fails results -U stranger -c "CREATE FUNCTION pg_temp.debit() RETURNS jsonb SECURITY DEFINER RETURN debit_once(1, 'k', 1)" \
        -c 'SET ROLE harmless' -c 'SELECT pg_temp.debit()')"
check 'a deliberate grant on one function still works' t "$(run -U single -c "$POSITION")"
check 'verify_idempotency names the remedy' \
    'stranger has privileges that no access level gives|SELECT idempotency.idempotency_sync_grants();' \
    "$(run -c "SELECT problem, next_statement FROM verify_idempotency() WHERE problem ~ '^stranger'")"
check 'a sync warns, and restores the privileges' "$REVOKED operator, stranger" \
    "$(results -c 'SET client_min_messages = warning' -c "$SYNC"; changed_privileges)"
check 'a sync keeps the deliberate grant' t "$(run -U single -c "$POSITION")"
only_app_can_debit 'after a sync' "$(denied function debit_once)"

# These statements call every SECURITY DEFINER function. A trigger function is called through a temporary table.
mapfile -t calls < <(definer_calls; sql -c "
    SELECT format('CREATE TEMP TABLE other (scope, operation, request_key) AS VALUES (''s'', ''a:v1'', ''k''); '
        'CREATE TRIGGER t AFTER UPDATE ON other FOR EACH ROW EXECUTE FUNCTION %s(); UPDATE other SET scope = scope', proname)
      FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND prosecdef AND prorettype = 'trigger'::regtype")
# The tool recreates everything except grant_idempotency() and one kind of marker.
for kept in idempotency_access_ idempotency_attempt_for_; do
    run -c "CALL tool.recreate('^\\w+ (?!grant_idempotency|$kept)')"
    # stranger lacks EXECUTE on the functions that were kept, which find_attempt() also calls.
    expected=$(
        if [ $kept = idempotency_attempt_for_ ]; then denied function "$kept"{operate,read,support,use}; fi
        no_access stranger
    )
    check "with only $kept* kept, every routine rejects stranger" "$expected" \
        "$(rejections stranger "${calls[@]}" 'CALL purge_idempotency()' "SELECT find_attempt('s', 'a:v1', 'k')")"
    check "with only $kept* kept, the owner's functions reject stranger" "$(not_owner)" \
        "$(rejections stranger "SELECT configure_operation('b:v1', '{}')" "$SYNC")"
    check 'no view shows stranger a record' '' \
        "$(printf 'TABLE idempotency_%s;' keys attention metrics estimate unfinished_attempt | run -U stranger)"
    check 'stranger cannot delete through a view' 55000 \
        "$(sqlstate_of run -U stranger -c 'DELETE FROM idempotency_unfinished_attempt')"
    check 'no role gains a level' 'operator|read app|use' \
        "$(results -c 'SELECT role, access FROM idempotency_grant ORDER BY access')"
    only_app_can_debit "with only $kept* kept"
    check 'app cannot erase keys' "$(no_access app)" "$(until_rejection run -U app -c "SELECT forget_scope('s')")"
    check 'operator sees both keys without their requests' 'k| k|' \
        "$(results -U operator -c 'SELECT request_key, request FROM idempotency_keys')"
    check 'a sync restores the privileges' '' "$(run -c "$SYNC"; changed_privileges)"
done

# The installer finds a recreated marker, then a missing marker, and then both.
run -c "CALL tool.recreate('idempotency_access_operate')"
check 'the installer restores the privileges' "$REVOKED app, operator, stranger" "$(install; changed_privileges)"
run -c 'DROP FUNCTION idempotency_attempt_for_use'
check 'a level survives the repair of its missing marker' '' "$(install; changed_privileges)"
run -c "CALL tool.recreate('idempotency_access_use')" -c 'DROP FUNCTION idempotency_attempt_for_use'
check 'a repair does not turn a recreated marker into a grant' "$REVOKED operator, stranger" \
    "$(install; run -c "$SYNC"; changed_privileges)"
only_app_can_debit 'after the repair' "$(denied function debit_once)"

# With debit_once recreated too, all three roles may execute it, and reach its check.
run -c "CALL tool.recreate('grant_idempotency|debit_once')"
for role in stranger operator app; do
    check "recreating grant_idempotency suspends $role" "$(no_access $role)" "$(until_rejection run -U $role -c "$DEBIT")"
done
check 'new grants restore the privileges' '' "$(grant app use operator read; changed_privileges)"
