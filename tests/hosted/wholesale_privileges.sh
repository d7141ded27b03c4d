#!/usr/bin/env bash
# Privileges that did not come from grant_idempotency() give no access, and are revoked. See also restores.sh.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning'
is 'it installs' "$(install)" ''
as postgres -c 'CREATE ROLE blanket LOGIN' -c 'CREATE ROLE visitor LOGIN' -c 'CREATE ROLE pool LOGIN NOINHERIT IN ROLE app, blanket'
as tenant -c "SELECT grant_idempotency('app', 'use', '{*}'), grant_idempotency('operator', 'read', '{*}')" \
    -c "SELECT accept_message('s', 'm')" -c 'CREATE SCHEMA shop' -c 'GRANT ALL ON SCHEMA shop TO PUBLIC' >/dev/null
as app -c "CREATE FUNCTION shop.accept() RETURNS bool SECURITY DEFINER RETURN accept_message('s', 'm')"
open_all() { as tenant -c "GRANT ALL ON ALL ROUTINES IN SCHEMA idempotency TO $1" -c "GRANT SELECT ON ALL TABLES IN SCHEMA idempotency TO $1"; }
warned() { "$PSQL" -X -q -U tenant -v VERBOSITY=terse "$@" 2>&1 | sed -n 's/.*WARNING:  //p' | paste -sd ';' -; }
ACCEPT="SELECT accept_message('s', 'm')"

open_all blanket
cat >"$WORK/all.sql" <<'SQL'
SELECT format('SELECT FROM %s(%s)', p.proname, (SELECT string_agg('NULL::' || t::regtype, ', ') FROM unnest(p.proargtypes) AS t))
  FROM pg_proc AS p WHERE p.pronamespace = 'idempotency'::regnamespace AND p.prosecdef AND p.prorettype <> 'trigger'::regtype \gexec
SQL
is 'every function that runs as the owner rejects the role' \
    "$(output blanket -v ON_ERROR_STOP=0 -f "$WORK/all.sql" | xargs -n 1 | sort -u)" 42501
is 'so do the views, find_attempt and the purge' "$(output blanket -v ON_ERROR_STOP=0 -c 'TABLE idempotency_keys' \
    -c 'TABLE idempotency_metrics' -c "SELECT find_attempt('s', 'a:v1', 'k')" -c 'CALL purge_idempotency()')" '42501 42501 42501 42501'
is 'the hint names the remedy' "$({ as blanket -v VERBOSITY=default -c "$ACCEPT" || true; } | grep -c '^HINT:.*idempotency_sync_grants')" 1
is 'the role is not listed as a grantee' "$(output tenant -c 'SELECT role FROM idempotency_grant ORDER BY access')" 'operator app'
is 'SET ROLE is followed' "$(output pool -c 'SET ROLE app' -c "$ACCEPT" -c 'SET ROLE blanket' -c "$ACCEPT")" 'f 42501'
is 'also for a superuser' "$(output postgres -c "$ACCEPT" -c 'SET ROLE blanket' -c "$ACCEPT")" 'f 42501'
is "a grantee's SECURITY DEFINER function still serves other roles" "$(output visitor -c 'SELECT shop.accept()')" f
is 'verify_idempotency reports the role' \
    "$(output tenant -c "SELECT problem, next_statement FROM verify_idempotency() WHERE table_name IN ('idempotency_grant', 'account')")" \
    'blanket has privileges that no access level gives|SELECT idempotency.idempotency_sync_grants();'
is 'the role cannot repair it' "$(output blanket -c 'SELECT idempotency_sync_grants()')" 42501

open_all PUBLIC
is 'PUBLIC adds nothing to an access level' \
    "$(output operator -c 'SELECT request_key FROM idempotency_keys' -c "SELECT idempotency_has_access('support')" -c "$ACCEPT")" 'm f 42501'
is 'idempotency_sync_grants names the roles' "$(warned -c 'SELECT idempotency_sync_grants()')" \
    'revoked all access to "idempotency" from PUBLIC, blanket'
is 'no privilege on a function is left' "$(output blanket \
    -c "SELECT count(*) FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND has_function_privilege(oid, 'EXECUTE')")" 0
is 'privileges on tables remain' "$(output blanket -c 'SELECT count(*) FROM accepted_message')" 1
is 'and are reported' "$(output tenant -c "SELECT problem FROM verify_idempotency() WHERE table_name IN ('accepted_message', 'account')")" \
    'PUBLIC has privileges on the table blanket has privileges on the table'
as tenant -c 'SELECT next_statement FROM verify_idempotency()' | as tenant
is 'the reported statements remove them' "$(output tenant -c 'SELECT * FROM verify_idempotency()')" ''

as tenant -c 'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO app'
is 'a grantee with wholesale privileges is rejected too' "$(output app -c "$ACCEPT")" 42501
is 'the installer revokes them' "$(warned -f "$FILE")" 'revoked all access to "idempotency" from app'
as tenant -c "SELECT grant_idempotency('app', 'use', '{*}')"
is 'a new grant gives only its level' "$(output app -c "$ACCEPT" -c "SELECT forget_scope('s')")" 'f 42501'

# Simulates a schema-diff tool, which drops and recreates a function without restoring its privileges.
definition=$(as tenant -c "SELECT pg_get_functiondef('accept_message'::regproc)")
as tenant -c 'DROP FUNCTION accept_message CASCADE' -c "$definition"
is 'a function that was created again is closed' "$(output visitor -c "$ACCEPT")" 42501
is 'a superuser can repair it' "$(output postgres -c 'SELECT idempotency_sync_grants()') $(output app -c "$ACCEPT")" 'WARNING:  01000 f'
