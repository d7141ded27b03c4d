#!/usr/bin/env bash
# Running idempotency.sql updates an earlier version in place, and a second run changes nothing.
# SQLSTATE 42P07 is duplicate_table, 42501 is insufficient_privilege, 55000 is object_not_in_prerequisite_state.
# Commands run as tenant, the owner of the database, unless they name another role.
. tests/hosted/lib/checks.sh

# Version 0.2.0 is in use, with an access level, a grant on a single function, a dependent view and keys.
run -1 -f tests/upgrade/0.2.0/hosted.sql
grant app use
run -c 'GRANT EXECUTE ON FUNCTION find_request TO operator' -c 'INSERT INTO account VALUES (1, 1000)' \
    -c "CREATE VIEW public.found AS SELECT state FROM find_request('s', 'a:v1', 'k')"
calls() {
    named run -U app -c "SELECT debit_once(1, 'k', 100) AS debit" \
        -c "SELECT replayed, response FROM run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 7')" \
        -c "SELECT accept_message('s', 'm', '1') AS accepted" -c "SELECT state FROM abandon_request('s', 'a:v1', 'abandoned')"
}
check 'version 0.2.0 stores the keys' 'debit={"balance": 900} replayed=f response=7 accepted=t state=abandoned' "$(calls)"
# Version 0.2.0 allowed an unfinished reservation to commit in replica mode.
run -U postgres -c 'SET session_replication_role = replica' -c "SELECT state FROM reserve_request('s', 'a:v1', 'pending', '1')"

run -c 'CREATE TABLE accepted_position ()'
dump >"$WORK/before"
check 'an update fails if a new table name is taken' 42P07 "$(sqlstate_of install)"
check 'a failed update changes nothing' '' "$(dump | differences "$WORK/before" -)"
run -c 'DROP TABLE accepted_position'

check 'the update succeeds with psql -1, as the old manual advised' '' "$(install -1)"
check 'the keys are replayed' 'debit={"balance": 900} replayed=t response=7 accepted=f state=abandoned' "$(calls)"
check 'dependent objects remain' completed "$(run -c 'TABLE public.found')"
check 'app gains the new functions of level use' 'state=acquired accept_position=t' \
    "$(named run -U app -c "SELECT state FROM begin_attempt('s', 'b:v1', 'k', '1')" -c "SELECT accept_position('s', 't', 1)")"
check 'app gains no function of another level' "$(denied function forget_scope)" \
    "$(until_rejection run -U app -c "SELECT forget_scope('s')")"
check 'a privilege on a single function remains, and is not extended' "completed $(denied function accept_position)" \
    "$(until_rejection run -U operator -c "SELECT state FROM find_request('s', 'a:v1', 'k')" -c "SELECT accept_position('s', 't', 2)")"

# A transaction with another reservation open must not mistake the committed reservation for its own.
PENDING="'s', 'a:v1', 'pending'"
for call in "reserve_request($PENDING, '1')" "complete_request($PENDING, '1')" "run_sql_once($PENDING, '1', 'SELECT 1')" \
    "idempotency_end_effect($PENDING, NULL, '1', 200)"; do
    check "a committed reservation is rejected: $call" 'acquired ERROR:  55000' \
        "$(until_error -U app -c BEGIN -c "SELECT state FROM reserve_request('s', 'a:v1', 'other', '1')" -c "SELECT $call")"
done
check 'the owner can reconcile a committed reservation' 'state=completed response=5' \
    "$(named run -c "SELECT state FROM reconcile_attempt($PENDING, 'completed', 'checked', '5')" \
        -c "SELECT response FROM reserve_request($PENDING, '1')")"

# Saves the privileges, except operator's single grant, for the comparison with a new installation.
privileges() { dump -s -n idempotency | grep -E '^(GRANT|REVOKE) ' | grep -v 'TO operator;$'; }
privileges >"$WORK/privileges"

run -c 'REVOKE EXECUTE ON FUNCTION debit_once FROM app'
dump >"$WORK/updated"
check 'a second run changes nothing, not even a revoked privilege' '' "$(install; dump | differences "$WORK/updated" -)"

dump -s -x -n idempotency >"$WORK/definitions"
tenant_database fresh
install_edition sql
check 'a new installation has the same definitions' '' "$(dump -s -x -n idempotency | differences "$WORK/definitions" -)"
grant app use
check 'a new installation has the same privileges' '' "$(privileges | differences "$WORK/privileges" -)"

# The updated database, hosted, is dumped and restored.
run -d hosted -c "SELECT configure_operation('a:v1', '{\"retention\": \"30 days\"}')"
run -U postgres -c 'CREATE DATABASE restored OWNER tenant TEMPLATE template0'
dump -d hosted | run -d restored
check 'a restored database can be updated' '' "$(install -d restored)"
check 'a restore keeps grants, keys and retentions' 'replayed=t expires=t' \
    "$(named run -U app -d restored -c "SELECT replayed, expires_at > now() AS expires FROM reserve_request('s', 'a:v1', 'k', '1')")"

# Version 0.17.0 has define_operation(), which the update drops. A procedure and a grant name it.
tenant_database deprecated
run -1 -f tests/upgrade/0.17.0/hosted.sql -c 'GRANT EXECUTE ON FUNCTION define_operation TO operator' \
    -c "CREATE PROCEDURE public.migrate() BEGIN ATOMIC SELECT define_operation('a:v1', retention => '30 days'); END" \
    -c 'CALL public.migrate()'
check_match 'the update fails, and names a procedure that depends on a removed function' \
    'DETAIL: .*migrate\(\) depends on' "$(fails install -v VERBOSITY=default)"
run -c 'DROP PROCEDURE public.migrate'
check 'the update succeeds without the procedure' '' "$(install)"
check 'the update drops the function despite the grant' '' "$(run -c "SELECT to_regproc('define_operation')")"
check 'the contract remains' '30 days' "$(run -c 'SELECT retention FROM operation_contract')"
