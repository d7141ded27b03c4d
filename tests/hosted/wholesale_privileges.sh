#!/usr/bin/env bash
# Privileges that did not come from grant_idempotency() give no access, and are revoked. See also restores.sh.
# SQLSTATE 42501 is insufficient_privilege.
# Commands run as tenant, the owner of the database, unless they name another role.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=warning'
install_edition sql
grant app use operator read
run -U postgres -c 'CREATE ROLE blanket LOGIN; CREATE ROLE visitor LOGIN; CREATE ROLE pool LOGIN NOINHERIT IN ROLE app, blanket'

# The set-up accepts this message, so the call returns f (a duplicate) to every role that has access.
ACCEPT="SELECT accept_message('s', 'm')"
run -c "$ACCEPT" -c 'CREATE SCHEMA shop' -c 'GRANT ALL ON SCHEMA shop TO PUBLIC'
run -U app -c "CREATE FUNCTION shop.accept() RETURNS bool SECURITY DEFINER RETURN accept_message('s', 'm')"
SYNC='SELECT idempotency_sync_grants()'
REVOKED='WARNING:  revoked all access to "idempotency" from'
grant_all_to() {
    run -c "GRANT ALL ON ALL ROUTINES IN SCHEMA idempotency TO $1" -c "GRANT SELECT ON ALL TABLES IN SCHEMA idempotency TO $1"
}

grant_all_to blanket
mapfile -t calls < <(definer_calls)
check 'every function that runs as the owner rejects blanket' "$(no_access blanket)" "$(rejections blanket "${calls[@]}")"
check 'the views, find_attempt and the purge reject blanket' "$(no_access blanket)" \
    "$(rejections blanket 'TABLE idempotency_'{keys,metrics} "SELECT find_attempt('s', 'a:v1', 'k')" 'CALL purge_idempotency()')"
check_match 'the hint names the remedy' idempotency_sync_grants "$(fails run -U blanket -c "$ACCEPT" | matching ^HINT:)"
check 'blanket is not listed as a grantee' 'operator app' "$(results -c 'SELECT role FROM idempotency_grant ORDER BY access')"
check 'a session has access as app, and loses it as blanket' "f $(no_access blanket)" \
    "$(until_rejection run -U pool -c 'SET ROLE app' -c "$ACCEPT" -c 'SET ROLE blanket' -c "$ACCEPT")"
check 'a superuser loses access as blanket' "f $(no_access blanket)" \
    "$(until_rejection run -U postgres -c "$ACCEPT" -c 'SET ROLE blanket' -c "$ACCEPT")"
check "a grantee's SECURITY DEFINER function still serves other roles" f "$(run -U visitor -c 'SELECT shop.accept()')"
check 'verify_idempotency reports blanket' \
    'blanket has privileges that no access level gives|SELECT idempotency.idempotency_sync_grants();' \
    "$(run -c "SELECT problem, next_statement FROM verify_idempotency() WHERE table_name IN ('idempotency_grant', 'account')")"
check 'blanket cannot sync the grants' "$(not_owner)" "$(until_rejection run -U blanket -c "$SYNC")"

grant_all_to PUBLIC
check 'operator keeps level read, and does not gain support' 'request_key=m support=f' \
    "$(named run -U operator -c "SELECT request_key, idempotency_has_access('support') AS support FROM idempotency_keys")"
check 'operator does not gain level use' "$(no_access operator)" "$(until_rejection run -U operator -c "$ACCEPT")"

# Through PUBLIC, a NOINHERIT member may now execute every function, so its calls reach the edition's own checks.
check "a NOINHERIT member lacks its group's level in a call, a view and idempotency_has_access" "$(no_access pool)" \
    "$(rejections pool "$ACCEPT" 'TABLE idempotency_keys' "SELECT idempotency_has_access('use')")"
run -U postgres -c 'CREATE ROLE deputy LOGIN NOINHERIT IN ROLE tenant'
check 'a NOINHERIT member of the owner cannot grant or sync' "$(not_owner)" \
    "$(rejections deputy "SELECT grant_idempotency('deputy', 'use', '{*}')" "$SYNC")"

# The owner removes both wholesale grants.
check 'a sync names the roles that lose privileges' "$REVOKED PUBLIC, blanket" "$(results -c "$SYNC")"
check 'no privilege on a function is left' 0 "$(run -U blanket \
    -c "SELECT count(*) FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND has_function_privilege(oid, 'EXECUTE')")"
check 'privileges on tables remain' 1 "$(run -U blanket -c 'SELECT count(*) FROM accepted_message')"
check 'privileges on tables are reported' 'PUBLIC has privileges on the table blanket has privileges on the table' \
    "$(results -c "SELECT problem FROM verify_idempotency() WHERE table_name IN ('accepted_message', 'account')")"
run -c 'SELECT next_statement FROM verify_idempotency()' | run
check 'the reported statements fix every problem' '' "$(problems)"

run -c 'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO app'
check 'a wholesale grant suspends a role that has a level' "$(no_access app)" "$(until_rejection run -U app -c "$ACCEPT")"
check 'the installer revokes a wholesale grant' "$REVOKED app" "$(install)"
grant app use
check 'a new grant gives only its level' "f $(denied function forget_scope)" \
    "$(until_rejection run -U app -c "$ACCEPT" -c "SELECT forget_scope('s')")"

# Simulates a schema-diff tool, which drops and recreates a function without restoring its privileges.
definition=$(run -c "SELECT pg_get_functiondef('accept_message'::regproc)")
run -c 'DROP FUNCTION accept_message CASCADE' -c "$definition"
check 'a recreated function rejects a role without a level' "$(no_access visitor)" "$(until_rejection run -U visitor -c "$ACCEPT")"
check 'a superuser can sync the grants' "$REVOKED PUBLIC" "$(results -U postgres -c "$SYNC")"
check 'app has access after the sync' f "$(run -U app -c "$ACCEPT")"
