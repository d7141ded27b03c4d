#!/usr/bin/env bash
# A cluster on an earlier release can be updated, and a manually distributed one can be converted. Since 0.9.0, it also
# works before the update.
. tests/cluster/nodes.sh
join_nodes "${WORKERS[@]}"

# The test installs the original scripts of earlier releases, and restores the server's files at the end.
SCRIPTS=$(run -c "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'")/extension
cp "$SCRIPTS"/idempotency--*.sql "$WORK"
restore_scripts() {
    rm "$SCRIPTS"/idempotency--*.sql
    cp "$WORK"/idempotency--*.sql "$SCRIPTS"
}
on_exit restore_scripts
create_release() {
    install -m 644 "tests/upgrade/$release/idempotency--$release.sql" "$SCRIPTS"
    PGUSER=keeper setup -c "CREATE EXTENSION idempotency SCHEMA idempotency VERSION '$release'"
}
update() { sed -n '/^BEGIN;/,/^COMMIT;/p' docs/upgrade.md | grep . | setup; }
# check_calls WHEN: repeats one debit, and adds five keys: one request, and an attempt through each node.
check_calls() {
    for node in "${NODES[@]}"; do
        check "$release: a debit, a request and an attempt work $1" '{"balance": 900} completed acquired' \
            "$(PGUSER=app on "$node" -c "SELECT debit_once(1, 'k', 100)" \
            -c "SELECT state FROM run_sql_once('s', 'op:v1', '$1', '1', 'SELECT 1')" \
            -c "SELECT state FROM begin_attempt('s', 'op:v1', '$1 $node', '1')" | paste -sd ' ')"
    done
    check_match "explain_request works $1" '^Completed at ' "$(as_keeper -c "SELECT explain_request('s', 'op:v1', '$1')")"
}

# The library rejects a schema before 0.9.0, so the record of the debit that check_calls repeats is inserted instead.
load_debit() {
    setup -c 'UPDATE account SET balance = 900' -c "INSERT INTO request_result (account_id, operation, request_key, request, response)
        VALUES (1, 'debit:v1', 'k', '{\"amount\": 100}', '{\"balance\": 900}')"
    for node in "${NODES[@]}"; do
        check_match "$release: a call asks for the update" "has version $release" \
            "$(PGUSER=app fails on "$node" -c "SELECT debit_once(1, 'k', 100)")"
    done
}
label_as() { on_every_node -c "UPDATE pg_extension SET extversion = '$1' WHERE extname = 'idempotency'"; }

# These releases had no distribute_idempotency(), so their users distributed each table and function.
manual_setup=tests/cluster/manual_setup.sql
for release in 0.2.0 0.1.0; do
    create_release
    setup -f $manual_setup -c 'INSERT INTO account VALUES (1, 1000)'
    PGUSER=keeper on_every_node -c "INSERT INTO operation_contract (operation, retention) VALUES ('op:v1', '30 days')"
    load_debit

    # As the changelog says, the updates up to 0.3.0 commit one by one.
    if [ $release = 0.1.0 ]; then
        manual_sql 'Update from 0.1.0' ../CHANGELOG | setup
        setup -c "ALTER EXTENSION idempotency UPDATE TO '0.2.0'"
    fi
    setup -c "ALTER EXTENSION idempotency UPDATE TO '0.3.0'"
    update
    check 'all 4 nodes are updated' '4 t' "$(on_every_node \
        -c "SELECT installed_version = default_version FROM pg_available_extensions WHERE name = 'idempotency'" | tally)"
    check_calls 'after the update'
    # The file's last statement grants on each node, and returns 'node|success|result'.
    check 'the earlier recipe for grants works on all nodes' 4 "$(tail -n 4 $manual_setup | as_keeper | matching -c '|t|')"
    check 'a revocation that would miss the workers fails' 55000 "$(sqlstate_of as_keeper -c "SELECT revoke_idempotency('app')")"

    distribute
    check_calls 'after distribute_idempotency()'
    setup -c 'DROP EXTENSION idempotency CASCADE'
done

for release in 0.3.0 0.4.0 0.5.0 0.6.0 0.7.0 0.8.0 0.9.0 0.10.0 0.18.0; do
    create_release
    # distribute_idempotency() calls the library.
    if [[ $release = 0.[3-8].0 ]]; then label_as 0.9.0; fi
    distribute
    PGUSER=keeper setup -c 'INSERT INTO account VALUES (1, 1000)' -c "SELECT configure_operation('op:v1', '{\"retention\": \"30 days\"}'),
        grant_idempotency('app', 'use', '{*}'), grant_idempotency('app', 'read', '{*}')"
    if [[ $release = 0.[3-8].0 ]]; then
        label_as $release
        load_debit
        keys=6
    else
        check_calls 'before the update'
        keys=11
    fi

    update
    check_calls 'after the update'
    for node in "${NODES[@]}"; do
        check 'the views list every key' "keys=$keys attention=0" "$(PGUSER=app named on "$node" \
            -c 'SELECT count(*) AS keys FROM idempotency_keys' -c 'SELECT count(*) AS attention FROM idempotency_attention')"
        check 'planner support remains' 3 "$(on "$node" -c "SELECT count(*) FROM pg_proc
            WHERE prosupport <> 0 AND proname IN ('debit_once', 'accept_message', 'accept_position')")"
        check 'reconciliation can be turned off' 'needs_reconciliation=f reconcile=f' "$(PGUSER=keeper named on "$node" \
            -c "SELECT FROM configure_operation('new:v1', '{\"retention\": \"1 day\", \"reconcile\": false}')" \
            -c "SELECT needs_reconciliation('new:v1'), reconcile FROM idempotency_operations WHERE operation = 'new:v1'")"
        check 'no attempt needs recovery' 0 \
            "$(PGUSER=keeper on "$node" -c "SELECT count(*) FROM find_recoverable_attempts('op:v1', '1 day')")"
    done
    check 'the coordinator has metrics' t "$(PGUSER=app run -c 'SELECT count(*) > 0 FROM idempotency_metrics')"

    distribute
    check_calls 'after distribute_idempotency()'
    check 'app can call a new function on all nodes' f "$(PGUSER=app on_every_node -c "SELECT needs_reconciliation('new:v1')" | uniq)"
    check 'all nodes have metrics' t "$(PGUSER=app on_every_node -c 'SELECT count(*) > 0 FROM idempotency_metrics' | uniq)"
    secret=00000000-0000-0000-0000-000000000001
    printf 't\t%s\t2020-01-01\n' $secret | setup -c 'COPY idempotency_provider_secret FROM STDIN'
    check 'a loaded secret replaces the old one' $secret "$(on_every_node -c 'SELECT secret FROM idempotency_provider_secret' | uniq)"
    setup -c 'DROP EXTENSION idempotency CASCADE'
done
