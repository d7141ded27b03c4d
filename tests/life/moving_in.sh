#!/usr/bin/env bash
# Migrates an application from its own key table to the extension under load, using the SQL in docs/moving-in.md. This
# covers two versions running concurrently, a crash, a rollback to the old version and a second rollout. Every key must
# have one effect and always receive the same response.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d moving "$@" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    echo 'SKIPPED: no cluster of the harness to kill'
    exit 77
fi
# page PATTERN: prints the SQL blocks of docs/moving-in.md that match PATTERN.
page() {
    awk -v pattern="$1" '/^```/ { if (inside && block ~ pattern) print block; inside = /^```sql/; block = ""; next }
        inside { block = block $0 "\n" }' "$(dirname "${BASH_SOURCE[0]}")/../../docs/moving-in.md"
}

"$PSQL" -X -q -d postgres -c 'CREATE DATABASE moving TEMPLATE template0'
run -c 'CREATE SCHEMA idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency'
{
    page 'CREATE FUNCTION'
    echo 'TRUNCATE customer_order, idempotency_keys, idempotency.idempotency_record;'
    # One function per application version, which logs each response. pgbench scripts cannot contain the operation name,
    # because pgbench would treat its colon as a variable reference.
    cat <<'SQL'
CREATE TABLE answer (key text, response jsonb);
CREATE FUNCTION by_old(key text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO answer SELECT key, old_order('ada', key, jsonb_build_object('item', key));
$$;
CREATE FUNCTION by_both(key text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO answer SELECT key, response FROM idempotency.run_once('ada', 'place-order:v1', key, jsonb_build_object('item', key), 'order_in_both(jsonb)');
$$;
CREATE FUNCTION by_new(key text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO answer SELECT key, response FROM idempotency.run_once('ada', 'place-order:v1', key, jsonb_build_object('item', key), 'place_order(jsonb)');
$$;
SQL
} | run >"$WORK/made" || { cat "$WORK/made"; exit 1; }

# calls VERSION...: makes 4,000 calls, each through one of these versions. The keys overlap those of earlier phases.
PHASE=0
calls() {
    local version scripts=()
    PHASE=$((PHASE + 1))
    for version; do
        printf '\\set n random(1, %s)\nSELECT by_%s(%s || :n::text);\n' $((PHASE * 400)) "$version" "'k-'" >"$WORK/$version"
        scripts+=(-f "$WORK/$version")
    done
    "${CLIENT_BIN:-$BIN}/pgbench" -n -c 8 -j 2 -t 500 "${scripts[@]}" moving >"$WORK/load" 2>&1
}
holds() { # WHEN
    check "$1: each key has one effect" 0 "$(run -c 'SELECT count(*) - count(DISTINCT item) FROM customer_order')"
    check "$1: and one reply" 0 "$(run -c 'SELECT count(*) FROM (SELECT FROM answer GROUP BY key HAVING count(DISTINCT response) <> 1) AS a')"
    check "$1: which is that of its effect" 0 "$(run -c "SELECT count(*) FROM answer AS a LEFT JOIN customer_order AS o
        ON o.item = a.key AND a.response = jsonb_build_object('order_id', o.order_id) WHERE o.order_id IS NULL")"
}
moves() { # WHEN VERSION...
    calls "${@:2}" || { cat "$WORK/load"; echo "FAILED: $1"; exit 1; }
    holds "$1"
}

moves 'the old version' old
moves 'the old version beside the one with both' old both

calls old both &
load=$!
victim=""
while [ -z "$victim" ] && kill -0 "$load"; do
    victim=$(run -c "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench' AND query LIKE 'SELECT by\_%' LIMIT 1")
done
kill -9 "$victim"
if wait "$load"; then echo 'FAILED: nothing was killed'; exit 1; fi
wait_for 1 run -c 'SELECT 1'
holds 'a crash in the middle'

# The background job incremented PHASE only in its subshell.
PHASE=3
moves 'back to the old version' old
moves 'forward again' both
page import_all_requests >"$WORK/copy"
calls both &
load=$!
run -f "$WORK/copy" >"$WORK/copied" || { cat "$WORK/copied"; exit 1; }
wait "$load" || { cat "$WORK/load"; echo 'FAILED: calls beside the copy'; exit 1; }
holds 'the old keys are copied under load'
check 'none is missing' 0 "$(run -c "SELECT count(*) FROM idempotency_keys AS k WHERE NOT EXISTS (
    SELECT FROM idempotency.find_request(k.tenant, 'place-order:v1', k.key))")"
moves 'the new version beside the one with both' both new
moves 'the new version' new
page 'DROP TABLE idempotency_keys' | run >/dev/null
moves 'without the old table' new
echo ok
