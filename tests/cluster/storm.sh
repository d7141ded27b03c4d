#!/usr/bin/env bash
# 64 sessions on four nodes send the same key concurrently, which must produce one effect and consistent responses. This
# covers a debit, a message and a custom effect, with both local and distributed functions. Then clients on several
# nodes send colliding keys, and the ledger must balance.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute_tables
ledger

# at_once CALL: runs CALL in 64 concurrent sessions, and prints each distinct result or SQLSTATE with its count.
at_once() {
    local n pids=()
    rm -f "$WORK"/answer.*
    for n in $(seq 64); do
        state_of "${NODES[$((n % 4))]}" "$1" >"$WORK/answer.$n" &
        pids+=($!)
    done
    wait "${pids[@]}"
    cat "$WORK"/answer.* | sort | uniq -c | sed 's/^ *//'
}
message="'0f9d1a52-6c1e-4b7a-9e0d-3a5b8c7d6e4f'"
storm() { # LABEL ACCOUNT
    check "$1: a debit, once" '64 {"balance": 999900}' "$(at_once "SELECT debit_once($2, 'storm', 100)")"
    check "$1: a message, once" '63 redelivered
1 999905' "$(at_once "SELECT coalesce(consume_once('$1', $message, $2, 5)::text, 'redelivered')" | sort -r)"
    # shellcheck disable=SC2016
    check "$1: an effect, once" "1" "$(at_once "SELECT state, response FROM run_once('$1', 'storm:v1', 'k', '[\"$1\", \"k\"]', 'effect(jsonb)')" | grep -c '^64 completed|')"
    check "$1: and one row of it" 1 "$(run -c "SELECT count(*) FROM effect WHERE scope = '$1'")"
    check "$1: a mismatch among them has no effect" '64 22023' "$(at_once "SELECT debit_once($2, 'storm', 101)")"
}
storm plain 1
distribute
storm distributed 2
ledger_holds 'after the storm'

# Each client rolls back debits only on a dedicated account. If concurrent transactions lock one row through a foreign
# key, update it and roll back, PostgreSQL itself (without Citus or any extension) sometimes fails with 'new multixact
# has more than one updating member'.
# 'load:v1' is split because pgbench treats :name as a variable, even inside a string.
cat >"$WORK/calls" <<'SQL'
\set account random(1, 32)
\set n random(1, 300)
\set alone 33 + :node * 16 + :client_id
\set scope :n % 16
SELECT debit_once(:account, 'load ' || :n::text, 3);
SELECT consume_once('load', md5(:n::text)::uuid, :scope + 1, 2);
SELECT state FROM run_once('load ' || :scope::text, 'load:' || 'v1', 'k' || :n::text,
    jsonb_build_array('load ' || :scope::text, 'k' || :n::text), 'effect(jsonb)');
BEGIN;
SELECT debit_once(:alone, 'back ' || :n::text, 3);
SELECT state FROM run_once('back', 'load:' || 'v1', 'k' || :n::text, '["back", "k"]', 'effect(jsonb)');
ROLLBACK;
SQL
pids=()
for n in 0 1 2; do
    PGHOST=${NODES[n]}/socket "${CLIENT_BIN:-$BIN}/pgbench" -n -M prepared -c 8 -j 1 -t 60 --max-tries 20 -D "node=$n" -f "$WORK/calls" spread >"$WORK/pgbench.$n" 2>&1 &
    pids+=($!)
done
for pid in "${pids[@]}"; do
    wait "$pid" || { grep -h error "$WORK"/pgbench.*; echo 'FAILED: an error under load'; exit 1; }
done
ledger_holds 'after colliding keys'
check 'nothing is left of what was rolled back' '0
0' "$(run -c "SELECT count(*) FROM request_result WHERE request_key LIKE 'back %'" -c "SELECT count(*) FROM effect WHERE scope = 'back'")"
echo ok
