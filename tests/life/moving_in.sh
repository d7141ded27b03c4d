#!/usr/bin/env bash
# Migrates an application from its own key table to the extension under load, using the SQL in docs/moving-in.md. This
# covers two versions running concurrently, a crash, a rollback to the old version and a second rollout. Every key must
# have one effect and always receive the same response.
. tests/harness/scenario.sh
LOAD_CLIENTS=8
CALLS_PER_CLIENT=500
KEYS_PER_BLOCK=400

# run_documented PATTERN: runs the page's SQL blocks that match PATTERN. Fails if there is none.
run_documented() {
    awk -v pattern="$1" '
        /^```/ && block ~ pattern { print block; found = 1 }
        /^```/ { in_sql = /^```sql/; block = ""; next }
        in_sql { block = block $0 "\n" }
        END { exit !found }' docs/moving-in.md | sql >/dev/null
}
new_database moving
run -c 'CREATE SCHEMA idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency'
run_documented 'CREATE FUNCTION'
# One function per application version, which logs each response. The old version keeps its keys in idempotency_keys,
# the new one in the extension, and the transitional one in both. The effect is a row in customer_order.
run <<'SQL'
TRUNCATE customer_order, idempotency_keys, idempotency.idempotency_record;
CREATE TABLE received (key text, response jsonb);
CREATE FUNCTION call_old(key text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO received SELECT key, old_order('ada', key, jsonb_build_object('item', key));
$$;
CREATE FUNCTION call_transitional(key text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO received SELECT key, response
      FROM idempotency.run_once('ada', 'place-order:v1', key, jsonb_build_object('item', key), 'order_in_both(jsonb)');
$$;
CREATE FUNCTION call_new(key text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO received SELECT key, response
      FROM idempotency.run_once('ada', 'place-order:v1', key, jsonb_build_object('item', key), 'place_order(jsonb)');
$$;
SQL

# load KEY_BLOCKS VERSION...: makes calls through these versions, with random keys from that many blocks of
# KEYS_PER_BLOCK. Adding a block mixes new keys with retries from earlier phases.
load() {
    local last_key=$(($1 * KEYS_PER_BLOCK)) version scripts=()
    for version in "${@:2}"; do
        printf '%s\n' "\\set n random(1, $last_key)" "SELECT call_$version('k-' || :n::text);" >"$WORK/$version"
        scripts+=(-f "$WORK/$version")
    done
    "$CLIENT_BIN/pgbench" -n -c "$LOAD_CLIENTS" -j 2 -t "$CALLS_PER_CLIENT" "${scripts[@]}" >/dev/null
}
check_orders() { # PHASE
    check "$1: no key has two orders" 0 "$(run -c 'SELECT count(*) - count(DISTINCT item) FROM customer_order')"
    check "$1: every key always receives the same response" '' \
        "$(run -c 'SELECT key FROM received GROUP BY key HAVING count(DISTINCT response) <> 1')"
    check "$1: every response names its key's order" '' "$(run -c "SELECT key, response FROM received
        EXCEPT SELECT item, jsonb_build_object('order_id', order_id) FROM customer_order")"
}

load 1 old
check_orders 'with the old version'
load 2 old transitional
check_orders 'with the old and transitional versions'

# The server crashes during the rollout. The load is brief, so the search for a backend to kill does not sleep.
fails load 3 old transitional >"$WORK/crash" &
victim=
while [ -z "$victim" ]; do
    victim=$(run -c "SELECT pid FROM pg_stat_activity WHERE query LIKE 'SELECT call%' AND application_name = 'pgbench' LIMIT 1")
    kill -0 $! # Fails if the load has already ended.
done
kill -KILL "$victim"
wait $!
wait_for 1 run -c 'SELECT 1'
check 'the interrupted load has no SQL errors' '' "$(matching ERROR "$WORK/crash")"
check_orders 'after a crash'

load 4 old
check_orders 'after a rollback to the old version'
load 5 transitional
check_orders 'after the second rollout'

load 6 transitional &
run_documented import_all_requests
wait $!
check_orders 'after importing the old keys under load'
check 'no old key is missing from the extension' 0 "$(run -c "SELECT count(*) FROM idempotency_keys AS k
    WHERE NOT EXISTS (SELECT FROM idempotency.find_request(k.tenant, 'place-order:v1', k.key))")"

load 6 transitional new
check_orders 'with the transitional and new versions'
load 7 new
check_orders 'with the new version'
run_documented 'DROP TABLE idempotency_keys'
load 8 new
check_orders 'without the old table'
