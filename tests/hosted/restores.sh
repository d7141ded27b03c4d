#!/usr/bin/env bash
# After a restore that omits or adds privileges, only grant_idempotency() gives access, in both editions. PUBLIC gets
# USAGE on the schema, so that the functions must reject the other roles. life/test_restore.py runs the manual's steps.
# SQLSTATE 42501 is insufficient_privilege.
# Commands run as tenant, the owner of the database, unless they name another role.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=warning'
run -U postgres -c 'CREATE ROLE analyst LOGIN IN ROLE pg_read_all_data'

# empty_database: replaces the database restored, and makes it the default.
empty_database() {
    run -U postgres -d postgres -c 'DROP DATABASE IF EXISTS restored' -c 'CREATE DATABASE restored OWNER tenant TEMPLATE template0'
    export PGDATABASE=restored
}
restore() { "$CLUSTER_BIN/pg_restore" --exit-on-error -d restored "$@" "$WORK/dump"; }
grant_levels() {
    run -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC'
    grant app use operator read
}
DEBIT="SELECT debit_once(1, 'k', 100)"

# rejection_of ROLE: the error with which the current edition's functions reject a role that may execute them.
rejection_of() { if [ "$edition" = sql ]; then no_access "$1"; else no_scope; fi; }
# others_are_rejected [EDITION]: operator has at most the level read, and analyst has no level, so neither may make any
# of these calls. In EDITION, they may execute the functions, which must reject them. Otherwise they lack EXECUTE.
others_are_rejected() {
    local expected
    for role in operator analyst; do
        expected=$(denied function debit_once find_request forget_scope run_sql_once)
        if [ "${1:-}" = "$edition" ]; then expected=$(rejection_of $role); fi
        check "$route: calls by $role are rejected" "$expected" "$(rejections $role \
            "SELECT debit_once(1, 'stolen', 1)" "SELECT find_request('1', 'debit:v1', 'k')" \
            "SELECT forget_scope('1')" "SELECT run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 1')")"
    done
}
check_restored() {
    check "$route: a retry is replayed" t "$(run -U app -c "SELECT replayed FROM debit_request(1, 'k', 100)")"
    check "$route: level read has the views, without requests" 'request_key=k request= records=1' \
        "$(named run -U operator -c 'SELECT request_key, request FROM idempotency_keys' -c 'TABLE idempotency_purge_progress' \
            -c 'SELECT records FROM idempotency_estimate')"
    check "$route: tenant owns the tables, and finds no problem" tenant \
        "$(run -c "SELECT verify_idempotency(); SELECT relowner::regrole FROM pg_class WHERE oid = 'account'::regclass")"
    others_are_rejected
}

for edition in sql extension; do
    tenant_database $edition
    install_edition $edition
    grant_levels
    run -c 'INSERT INTO account VALUES (1, 1000)' -c "$DEBIT"
    "$CLUSTER_BIN/pg_dump" -Fc -f "$WORK/dump"

    route="$edition, without privileges"
    empty_database
    restore --no-owner --no-privileges
    run -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC'
    others_are_rejected sql
    run -c 'SELECT idempotency_sync_grants()'
    # The extension stores access levels in a table. The SQL edition stores them as privileges, which were omitted.
    if [ $edition = sql ]; then grant_levels; fi
    check_restored

    route="$edition, a schema dump as by Rails"
    empty_database
    dump -d "$edition" --schema-only --no-privileges --no-owner | run
    run -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC' -c 'INSERT INTO account VALUES (1, 1000)' -c "$DEBIT"
    others_are_rejected sql
    grant_levels
    check_restored

    route="$edition, under default privileges"
    empty_database
    run -c 'ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO operator, analyst'
    restore
    others_are_rejected sql
    check "$route: app keeps its access" '{"balance": 900}' "$(run -U app -c "$DEBIT")"
    grant_levels
    check_restored

    for grantee in 'operator, analyst' PUBLIC; do
        route="$edition, all functions granted to $grantee"
        run -U postgres -c "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO $grantee"
        others_are_rejected $edition
        erasure=$(denied function forget_scope)
        if [ "$grantee" = PUBLIC ]; then erasure=$(rejection_of app); fi
        check "$route: app can debit, but not erase" "{\"balance\": 900} $erasure" \
            "$(until_rejection run -U app -c "$DEBIT" -c "SELECT forget_scope('1')")"
    done
done
