#!/usr/bin/env bash
# After each kind of restore, in both editions, only grant_idempotency() gives access, and the manual's steps make the
# application work again.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning'
as postgres -c 'CREATE ROLE heir LOGIN' -c 'CREATE ROLE analyst LOGIN IN ROLE pg_read_all_data'

empty_database() {
    as postgres -d postgres -c 'DROP DATABASE IF EXISTS restored' -c "CREATE DATABASE restored OWNER $1 TEMPLATE template0"
    export PGDATABASE=restored
}
restore() { "$CLUSTER_BIN/pg_restore" --exit-on-error -d restored "$@" "$WORK/dump"; }
grant() {
    as "$1" -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC' \
        -c "SELECT grant_idempotency('app', 'use', '{*}'), grant_idempotency('operator', 'read', '{*}')" >/dev/null
}
# misuse ROLE: makes calls that the access level 'read' does not allow.
misuse() {
    output "$1" -v ON_ERROR_STOP=0 -c "SELECT debit_once(1, 'stolen', 1)" -c "SELECT find_request('1', 'debit:v1', 'k')" \
        -c "SELECT forget_scope('1')" -c "SELECT run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 1')"
}
is_closed() { is "$edition, $1: no other access" "$(misuse operator) $(misuse analyst)" "$DENIED $DENIED"; }
DENIED='42501 42501 42501 42501'
# works ROUTE OWNER
works() {
    is "$edition, $1: a retry is replayed" "$(output app -c "SELECT replayed FROM debit_request(1, 'k', 100)")" t
    is "$edition, $1: access read has the views, without requests" \
        "$(output operator -c 'SELECT request_key, request FROM idempotency_keys' -c 'TABLE idempotency_purge_progress' \
            -c 'SELECT records FROM idempotency_estimate')" 'k| 1'
    is "$edition, $1: $2 owns the tables, and finds no problem" "$(output "$2" -c 'SELECT * FROM verify_idempotency()' \
        -c "SELECT relowner::regrole FROM pg_class WHERE oid = 'account'::regclass")" "$2"
    is_closed "$1"
}

for edition in sql extension; do
    new_database "$edition"
    if [ $edition = sql ]; then install; else as tenant -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; fi
    grant tenant
    as tenant -c 'INSERT INTO account VALUES (1, 1000)' -c "SELECT FROM debit_once(1, 'k', 100)" >/dev/null
    "$CLUSTER_BIN/pg_dump" -U tenant -Fc -f "$WORK/dump"

    route='pg_restore -O -x'
    empty_database tenant
    restore -U tenant -O -x
    as tenant -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC'
    is_closed "$route, at once"
    as tenant -c 'SELECT idempotency_sync_grants()' >/dev/null
    if [ $edition = sql ]; then grant tenant; fi
    works "$route" tenant

    route='a schema dump, as by Rails'
    empty_database tenant
    dump -d "$edition" --schema-only --no-privileges --no-owner | as tenant >/dev/null
    as tenant -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC' -c 'INSERT INTO account VALUES (1, 1000)' \
        -c "SELECT FROM debit_once(1, 'k', 100)" >/dev/null
    is_closed "$route, at once"
    grant tenant
    works "$route" tenant

    route='default privileges'
    empty_database tenant
    as tenant -c 'ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO operator, analyst'
    restore -U tenant
    is_closed "$route, at once"
    is "$edition, $route: other roles keep working" "$(output app -c "SELECT debit_once(1, 'k', 100)")" '{"balance": 900}'
    grant tenant
    works "$route" tenant

    for grantee in 'operator, analyst' PUBLIC; do
        route="a grant on all functions to $grantee"
        as postgres -c "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO $grantee"
        is_closed "$route"
        is "$edition, $route: the application gains nothing" \
            "$(output app -c "SELECT debit_once(1, 'k', 100)" -c "SELECT forget_scope('1')")" '{"balance": 900} 42501'
    done

    route='another owner'
    empty_database heir
    "$CLUSTER_BIN/pg_restore" -l "$WORK/dump" >"$WORK/list"
    if [ $edition = extension ]; then sed -i -E '/ ACL idempotency (FUNCTION|PROCEDURE|TABLE idempotency_)/d' "$WORK/list"; fi
    restore -U heir --no-owner -L "$WORK/list"
    as heir -c 'SELECT idempotency_sync_grants()'
    works "$route" heir

    keep_owner() { sed 's/^CREATE EXTENSION IF NOT EXISTS idempotency .*/SET ROLE tenant; & RESET ROLE;/'; }
    route='a plain dump, by a superuser'
    empty_database tenant
    dump -d "$edition" | keep_owner | as postgres >/dev/null
    works "$route" tenant

    route=pg_dumpall
    "$CLUSTER_BIN/pg_dumpall" -U postgres --exclude-database='sql|extension|hosted|test|template1' >"$WORK/all.sql"
    as postgres -d postgres -c 'DROP DATABASE restored'
    # Omits CREATE ROLE, because the roles still exist in this cluster.
    grep -v '^CREATE ROLE ' "$WORK/all.sql" | keep_owner | as postgres -d postgres >/dev/null
    works "$route" tenant
done
