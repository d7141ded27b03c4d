#!/usr/bin/env bash
# A cluster on an earlier release works before and after the update, and a manually distributed one can be converted.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
HERE=$(dirname "${BASH_SOURCE[0]}")
join_nodes "${WORKERS[@]}"
SCRIPTS=$(run -c "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'")/extension
cp "$SCRIPTS"/idempotency--0.?.0.sql "$WORK"
trap 'rm "$SCRIPTS"/idempotency--0.?.0.sql; cp "$WORK"/idempotency--*.sql "$SCRIPTS"; rm -rf "$WORK"' EXIT

works() { # WHEN
    for node in "${NODES[@]}"; do
        check "$release, $1: calls work" '{"balance": 900} completed acquired' "$(PGUSER=app on "$node" -c "SELECT debit_once(1, 'k', 100)" \
            -c "SELECT state FROM run_sql_once('s', 'op:v1', '$1', '1', 'SELECT 1')" \
            -c "SELECT state FROM begin_attempt('s', 'op:v1', '$1 $node', '1')" | paste -sd ' ')"
    done
    check '  and so does explain_request' Completed "$(as_keeper -c "SELECT explain_request('s', 'op:v1', '$1')" | sed 's/ at .*//')"
}
create_release() {
    install -m 644 "$HERE/../upgrade/$release/idempotency--$release.sql" "$SCRIPTS"
    PGUSER=keeper setup -c "CREATE EXTENSION idempotency SCHEMA idempotency VERSION '$release'"
}
for release in 0.2.0 0.1.0; do
    create_release
    setup -f "$HERE/manual_setup.sql" -c 'INSERT INTO account VALUES (1, 1000)'
    PGUSER=keeper on_every_node -c "SELECT define_operation('op:v1', retention => '30 days')" >/dev/null
    works 'before the update'
    if [ $release = 0.1.0 ]; then recommended 'Update from 0.1.0' | setup; fi
    PGUSER=keeper setup -c 'ALTER EXTENSION idempotency UPDATE' -c 'SELECT idempotency_sync_grants()'
    check "$release: all nodes are updated" 't t t t' \
        "$(on_every_node -c "SELECT installed_version = default_version FROM pg_available_extensions WHERE name = 'idempotency'" | xargs)"
    works 'after the update'
    check '  the earlier recipe for grants works' 4 "$(tail -n 4 "$HERE/manual_setup.sql" | as_keeper | grep -c '|t|')"
    check '  a revocation that would miss the workers fails' 55000 "$(PGUSER=keeper state_of "${NODES[0]}" "SELECT revoke_idempotency('app')")"
    distribute
    works 'after distribute_idempotency()'
    setup -c 'DROP EXTENSION idempotency CASCADE'
done

for release in 0.3.0 0.4.0 0.5.0 0.6.0 0.7.0 0.8.0; do
    create_release
    distribute
    PGUSER=keeper setup -c 'INSERT INTO account VALUES (1, 1000)' -c "SELECT define_operation('op:v1', retention => '30 days'),
        grant_idempotency('app', 'use', '{*}'), grant_idempotency('app', 'read', '{*}')"
    works 'before the update'
    setup -1 -c 'ALTER EXTENSION idempotency UPDATE' -c 'SELECT idempotency_sync_grants()'
    works 'after the update'
    for node in "${NODES[@]}"; do
        check '  and so do the views' '11 0' "$(PGUSER=app on "$node" -c 'SELECT count(*) FROM idempotency_keys' \
            -c 'SELECT count(*) FROM idempotency_attention' | xargs)"
        check '  and the functions keep their planner support' t "$(on "$node" -c "SELECT prosupport <> 0 FROM pg_proc WHERE proname = 'debit_once'")"
        check '  and contracts have the setting reconcile' 'f f' "$(PGUSER=keeper on "$node" \
            -c "SELECT FROM configure_operation('new:v1', '{\"retention\": \"1 day\", \"reconcile\": false}')" \
            -c "SELECT needs_reconciliation('new:v1')" -c "SELECT reconcile FROM idempotency_operations WHERE operation = 'new:v1'" | xargs)"
        check '  and the list for recovery' 0 "$(PGUSER=keeper on "$node" -c "SELECT count(*) FROM find_recoverable_attempts('op:v1', '1 day')")"
    done
    check "  and the coordinator's metrics" t "$(PGUSER=app run -c 'SELECT count(*) > 0 FROM idempotency_metrics')"
    distribute
    works 'after distribute_idempotency()'
    check '  and so does the new function on all nodes' f "$(PGUSER=app on_every_node -c "SELECT needs_reconciliation('new:v1')" | uniq)"
    check '  and so do the metrics of all nodes' t "$(PGUSER=app on_every_node -c 'SELECT count(*) > 0 FROM idempotency_metrics' | uniq)"
    secret=00000000-0000-0000-0000-000000000001
    printf 't\t%s\t2020-01-01\n' $secret | setup -c 'COPY idempotency_provider_secret FROM STDIN'
    check '  and a loaded secret replaces the existing one' $secret "$(on_every_node -c 'SELECT secret FROM idempotency_provider_secret' | uniq)"
    setup -c 'DROP EXTENSION idempotency CASCADE'
done
echo ok
