#!/usr/bin/env bash
# Dumps a database of the release before and after its update, as a superuser and as an unprivileged owner. Each dump
# must restore into a new installation, where the application works immediately with its previous privileges.
. tests/upgrade/helpers.sh
create_roles
create_owner
sql -c 'CREATE ROLE stranger LOGIN'
install_earlier
database_with_records of_superuser
database_with_records of_owner bank
install_current

check_dump() {
    local database=$1 owner=$2 version
    version=$(version_in "$database")
    restore_copy "$database" restored "$owner"
    check "$database: a dump of $version restores as the current version" "$CURRENT" "$(version_in restored)"
    # data.sql has stored the responses for both keys.
    check "$database: the application's retries are replayed" '{"balance": 900}|completed|replayed=true|{"r": 2}' \
        "$(sql -U app -c "SELECT debit_once(1, 'checkout-42', 100), state, 'replayed=' || replayed, response
            FROM run_sql_once('shop', 'plain:v1', 'p-1', '{\"a\": 1}', 'SELECT 1')")"
    # Before 0.4.0, the view called another function, so those dumps lack the privilege until the grants are synchronized.
    if [[ $version != 0.[123].0 ]]; then
        check "$database: an operator can read the metrics" t \
            "$(sql -c 'SET ROLE ops' -c 'SELECT count(*) IS NOT NULL FROM idempotency_metrics')"
    fi
    check_match "$database: a role without privileges is rejected" 'permission denied' \
        "$(fails sql -U stranger -c "SELECT debit_once(1, 'checkout-42', 100)")"
    sync_grants -U "$owner"
    check_replays restored "$owner"
    sql -d postgres -c 'DROP DATABASE restored'
}

check_dump of_superuser postgres
check_dump of_owner bank

update_and_sync of_superuser
update_and_sync of_owner
check_dump of_superuser postgres
check_dump of_owner bank
check_restore_and_drop_roles of_superuser of_owner
