#!/usr/bin/env bash
# Dumps a database of the release before and after its update, as a superuser and as an unprivileged owner. Each dump
# must restore into a new installation, where the application works immediately with its previous privileges.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
make_roles
make_owner
install_earlier
make_data superuser
make_data bank bank
install_today

restores() { # DATABASE ROLE
    PGUSER=$2 "$CLUSTER_BIN/pg_dump" -Fc -d "$1" -f "$WORK/dump"
    sql -d postgres -c "CREATE DATABASE restored TEMPLATE template0 OWNER $2"
    PGUSER=$2 "$CLUSTER_BIN/pg_restore" --exit-on-error -d restored "$WORK/dump"
    check "$1 at $(version "$1"): restored" "$CURRENT" "$(version restored)"
    check "$1: an application's retries are replays" '{"balance": 900}|completed|t|{"r": 2}' "$(PGUSER=app sql -d restored \
        -c "SELECT debit_once(1, 'checkout-42', 100), state, replayed, response FROM run_sql_once('shop', 'plain:v1', 'p-1', '{\"a\": 1}', 'SELECT 1')")"
    # Before 0.4.0, the view called another function.
    if [[ $(version "$1") != 0.[123].0 ]]; then
        check "$1: an operator may read the metrics" t \
            "$(sql -d restored -c 'SET ROLE ops' -c 'SELECT count(*) IS NOT NULL FROM idempotency_metrics')"
    fi
    check "$1: and no other role's are answered" 'permission denied' \
        "$(PGUSER=stranger sql -d restored -c "SELECT debit_once(1, 'checkout-42', 100)" 2>&1 | grep -o 'permission denied')"
    PGUSER=$2 sql -d restored -c 'SELECT idempotency_sync_grants()' >/dev/null
    replays restored "$2"
    sql -d postgres -c 'DROP DATABASE restored'
}
sql -d postgres -c 'CREATE ROLE stranger LOGIN'
restores superuser postgres
restores bank bank
update_and_sync superuser
update_and_sync bank
restores superuser postgres
restores bank bank
finish superuser bank
