#!/usr/bin/env bash
# The installer locks only what it changes, and holds no lock while it waits. Prepared transactions hold the conflicting locks.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=error -c statement_timeout=120s'
run_file() { output tenant "$@" -f "$FILE"; }
hold() { as tenant -c "BEGIN; $2; PREPARE TRANSACTION '$1'" >/dev/null; }
release() { as tenant -c "COMMIT PREPARED '$1'"; }
# await_only PATTERN: waits until the installer waits for such a relation, and holds no lock on any other in the schema.
await_only() {
    await_lock "relation::regclass::text ~ '$1' AND NOT EXISTS (
        SELECT FROM pg_locks AS l JOIN pg_class AS c ON c.oid = l.relation
         WHERE l.pid = pg_locks.pid AND l.granted AND c.relnamespace = 'idempotency'::regnamespace)"
}
CALL="SELECT FROM accept_message('s', gen_random_uuid()::text), run_sql_once('s', 'a:v1', gen_random_uuid()::text, '1', 'SELECT 1')"
MONITOR=$(printf 'SELECT FROM idempotency_%s;' attention metrics keys operations purge_progress)

is 'it installs' "$(install)" ''
hold busy "$CALL; $MONITOR"
is 'a run with nothing to change waits for no call or query' "$(run_file -c "SET lock_timeout = '5s'")" ''
release busy
is 'nor does it block one before it commits' "$(output tenant -c BEGIN -f "$FILE" -c "PREPARE TRANSACTION 'run'" \
    -c "SET lock_timeout = '5s'" -c "$CALL" -c "$MONITOR" -c "COMMIT PREPARED 'run'")" ''

dump -s >"$WORK/healthy"
as tenant -c 'ALTER VIEW idempotency_keys RESET (security_barrier)' -c "CREATE OR REPLACE VIEW idempotency_purge_progress
    WITH (security_barrier) AS $(as tenant -c "SELECT rtrim(pg_get_viewdef('idempotency_purge_progress'), ';')") LIMIT 0" \
    -c 'ALTER TABLE idempotency_record DISABLE TRIGGER idempotency_record_finished'
hold call "$CALL"
hold query 'SELECT FROM idempotency_purge_progress'
is "the caller's lock_timeout applies" "$(run_file -c "SET lock_timeout = '10ms'")" 55P03
run_file -c BEGIN -c "SET lock_timeout = '1h'" -f "$FILE" -c 'SHOW lock_timeout' -c COMMIT >"$WORK/repair" &
await_only idempotency_purge_progress
is 'calls continue while a repair waits for a query' "$(output tenant -c "$CALL")" ''
release query
await_only idempotency_record
is 'that query can run again while it waits for a call' "$(output tenant -c 'SELECT FROM idempotency_purge_progress')" ''
release call
wait
is 'the repair succeeds, and keeps lock_timeout' "$(cat "$WORK/repair")$(dump -s | diff "$WORK/healthy" -)" 1h

for old in "$ROOT"/tests/upgrade/*/hosted.sql; do
    release=$(basename "$(dirname "$old")")
    new_database "from_${release//./_}"
    as tenant -1 -f "$old"
    # Version 0.2.0 has no views.
    busy=$(as tenant -c "SELECT COALESCE(to_regclass('idempotency_attention'), 'idempotency_record')")
    hold busy "SELECT FROM $busy"
    run_file >"$WORK/update" &
    await_only idempotency_
    release busy
    wait
    is "the update from $release waits for $busy without a lock, and succeeds" "$(cat "$WORK/update")" ''
done
