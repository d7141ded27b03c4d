#!/usr/bin/env bash
# The installer locks only what it changes, and holds no lock while it waits.
# A prepared transaction stands for another session that holds the conflicting locks.
# SQLSTATE 55P03 is lock_not_available.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=error -c statement_timeout=120s'

# await_only PATTERN: waits until the installer waits for such a relation, and holds no lock on any other in the schema.
await_only() {
    await_lock "relation::regclass::text ~ '$1' AND NOT EXISTS (
        SELECT FROM pg_locks AS l JOIN pg_class AS c ON c.oid = l.relation
         WHERE l.pid = pg_locks.pid AND l.granted AND c.relnamespace = 'idempotency'::regnamespace)"
}
CALL="SELECT FROM accept_message('s', gen_random_uuid()::text),
    run_sql_once('s', 'a:v1', gen_random_uuid()::text, '1', 'SELECT 1')"
MONITOR=$(printf 'SELECT FROM idempotency_%s;' attention metrics keys operations purge_progress)

install_edition sql
prepare_transaction busy "$CALL; $MONITOR"
check 'a run with nothing to change waits for no call or query' '' "$(run -c "SET lock_timeout = '5s'" -f "$INSTALLER")"
commit_prepared busy
check 'an uncommitted run with nothing to change blocks no call or query' '' \
    "$(run -c BEGIN -f "$INSTALLER" -c "PREPARE TRANSACTION 'run'" -c "SET lock_timeout = '5s'" -c "$CALL" -c "$MONITOR")"
commit_prepared run

# Two views and a trigger need repair. An open query uses one of the views, and an open call uses the trigger's table.
dump -s >"$WORK/healthy"
definition=$(run -c "SELECT rtrim(pg_get_viewdef('idempotency_purge_progress'), ';')")
run -c 'ALTER VIEW idempotency_keys RESET (security_barrier)' \
    -c "CREATE OR REPLACE VIEW idempotency_purge_progress WITH (security_barrier) AS $definition LIMIT 0" \
    -c 'ALTER TABLE idempotency_record DISABLE TRIGGER idempotency_record_finished'
prepare_transaction call "$CALL"
prepare_transaction query 'SELECT FROM idempotency_purge_progress'
check "the caller's lock_timeout applies" 55P03 "$(sqlstate_of run -c "SET lock_timeout = '10ms'" -f "$INSTALLER")"
run -c BEGIN -c "SET lock_timeout = '1h'" -f "$INSTALLER" -c 'SHOW lock_timeout' -c COMMIT >"$WORK/repair" &
await_only idempotency_purge_progress
check 'calls continue while a repair waits for a query' '' "$(run -c "$CALL")"
commit_prepared query
await_only idempotency_record
check 'queries continue while a repair waits for a call' '' "$(run -c 'SELECT FROM idempotency_purge_progress')"
commit_prepared call
wait
check 'the repair keeps lock_timeout' 1h "$(<"$WORK/repair")"
check 'the repair restores the schema' '' "$(dump -s | differences "$WORK/healthy" -)"

# Each earlier release is updated during an open query.
for old in tests/upgrade/*/hosted.sql; do
    release=$(basename "$(dirname "$old")")
    tenant_database "from_${release//./_}"
    run -1 -f "$old"
    # Version 0.2.0 has no views.
    busy=$(run -c "SELECT COALESCE(to_regclass('idempotency_attention'), 'idempotency_record')")
    prepare_transaction busy "SELECT FROM $busy"
    run -f "$INSTALLER" >"$WORK/update" &
    await_only idempotency_
    commit_prepared busy
    wait
    check "the update from $release waits for $busy without a lock, and succeeds" '' "$(<"$WORK/update")"
done
