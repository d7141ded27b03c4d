#!/usr/bin/env bash
# 64 sessions on four nodes send the same key concurrently, which must produce one effect and consistent responses. This
# covers a debit, a message and a custom effect, with both local and distributed functions. Then clients on several
# nodes send colliding keys, and the ledger must balance.
. tests/cluster/nodes.sh
create_cluster
distribute_tables
create_ledger

# at_once COMMAND...: runs COMMAND in 64 concurrent sessions, and prints each distinct result after its count.
at_once() {
    for n in $(seq 64); do PGHOST=${NODES[n % 4]}/socket "$@" >"$WORK/result.$n" & done
    wait
    cat "$WORK"/result.* | tally
}
storm() {
    local scope=$1 account=$2
    check "$scope debits all return the same balance" '64 {"balance": 999900}' \
        "$(at_once run -c "SELECT debit_once($account, 'storm', 100)")"
    check "only one $scope delivery credits the account" '1 999905 63 redelivered' \
        "$(at_once run -c "SELECT coalesce(consume_once('$scope', md5('m')::uuid, $account, 5)::text, 'redelivered')")"
    check_match "$scope requests all return the same response" '^64 completed\|[0-9]+$' \
        "$(at_once run -c "SELECT state, response FROM run_once('$scope', 'storm:v1', 'k', '[\"$scope\", \"k\"]', 'effect(jsonb)')")"
    check "the $scope effect has run once" 1 "$(count "effect WHERE scope = '$scope'")"
    check "$scope debits of another amount are all mismatches" '64 22023' \
        "$(at_once sqlstate_of run -c "SELECT debit_once($account, 'storm', 101)")"
}
storm local 1
distribute
storm distributed 2
check_ledger 'after the storm'

# Eight clients on each of three nodes draw their keys from the same 300.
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
    "$CLIENT_BIN/pgbench" -h "${NODES[n]}/socket" -n -M prepared -c 8 -t 60 --max-tries 20 -D "node=$n" -f "$WORK/calls" &
    pids+=($!)
done
for pid in "${pids[@]}"; do wait "$pid"; done
check_ledger 'after colliding keys'
check 'no rolled-back debit remains' 0 "$(count "request_result WHERE request_key LIKE 'back %'")"
check 'no rolled-back effect remains' 0 "$(count "effect WHERE scope = 'back'")"
