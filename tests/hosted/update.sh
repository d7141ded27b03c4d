#!/usr/bin/env bash
# Running idempotency.sql updates version 0.2.0 in place, and a second run changes nothing.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency'
as tenant -1 -f "$ROOT/tests/upgrade/0.2.0/hosted.sql"
as tenant -c "SELECT grant_idempotency('app', 'use', '{*}')" -c 'GRANT EXECUTE ON FUNCTION find_request TO operator' \
    -c 'INSERT INTO account VALUES (1, 1000)' -c "CREATE VIEW public.found AS SELECT state FROM find_request('s', 'a:v1', 'k')"
calls() {
    output app -c "SELECT debit_once(1, 'k', 100)" -c "SELECT replayed, response FROM run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 7')" \
        -c "SELECT accept_message('s', 'm', '1')" -c "SELECT state FROM abandon_request('s', 'a:v1', 'abandoned')"
}
is 'version 0.2.0 stores the keys' "$(calls)" '{"balance": 900} f|7 t abandoned'
# Version 0.2.0 allowed an unfinished reservation to commit in replica mode.
as postgres -c 'SET session_replication_role = replica' -c "SELECT state FROM reserve_request('s', 'a:v1', 'pending', '1')"

as tenant -c 'CREATE TABLE accepted_position ()'
dump >"$WORK/before"
is 'a failed update changes nothing' "$(install) $(dump | diff "$WORK/before" -)" '42P07 '
as tenant -c 'DROP TABLE accepted_position'

is "the previous manual's command updates it" "$(output tenant -1 -f "$FILE")" ''
is 'the keys are replayed' "$(calls)" '{"balance": 900} t|7 f abandoned'
is 'dependent objects remain' "$(output tenant -c 'TABLE public.found')" completed
is 'a grantee gains the new functions of access use, and no others' \
    "$(output app -c "SELECT state FROM begin_attempt('s', 'b:v1', 'k', '1')" -c "SELECT accept_position('s', 't', 1)" -c "SELECT forget_scope('s')")" 'acquired t 42501'
is 'a privilege on a single function remains, and is not extended' \
    "$(output operator -c "SELECT state FROM find_request('s', 'a:v1', 'k')" -c "SELECT accept_position('s', 't', 2)")" 'completed 42501'
for call in "reserve_request('s', 'a:v1', 'pending', '1')" "complete_request('s', 'a:v1', 'pending', '1')" "run_sql_once('s', 'a:v1', 'pending', '1', 'SELECT 1')" \
    "idempotency_end_effect('s', 'a:v1', 'pending', NULL, '1', 200)"; do
    is "a committed pending record fails closed: $call" \
        "$(output app -c BEGIN -c "SELECT state FROM reserve_request('s', 'a:v1', 'other', '1')" -c "SELECT $call")" 'acquired 55000'
done
is 'an operator can settle it' "$(output tenant -c "SELECT state FROM reconcile_attempt('s', 'a:v1', 'pending', 'completed', 'checked', '5')" \
    -c "SELECT response FROM reserve_request('s', 'a:v1', 'pending', '1')")" 'completed 5'

privileges() { dump -s -n idempotency | grep -E '^(GRANT|REVOKE) ' | grep -v 'TO operator;$'; }
privileges >"$WORK/privileges"

as tenant -c 'REVOKE EXECUTE ON FUNCTION debit_once FROM app'
dump >"$WORK/updated"
is 'a second run changes nothing' "$(install)$(dump | diff "$WORK/updated" -)" ''

dump -s -x -n idempotency >"$WORK/definitions"
new_database fresh
is 'the result equals a new installation' "$(install)$(dump -s -x -n idempotency | diff "$WORK/definitions" -)" ''
as tenant -c "SELECT grant_idempotency('app', 'use', '{*}')"
is 'so do the privileges' "$(privileges | diff "$WORK/privileges" -)" ''

as tenant -d hosted -c "SELECT define_operation('a:v1', retention => '30 days')"
as postgres -c 'CREATE DATABASE restored OWNER tenant TEMPLATE template0'
dump -d hosted | as tenant -d restored >/dev/null
is 'a dump restores with its grants, and can be updated' \
    "$(PGDATABASE=restored install)$(output app -d restored -c "SELECT replayed, expires_at > now() FROM reserve_request('s', 'a:v1', 'k', '1')")" 't|t'
