#!/usr/bin/env bash
# Kills and restarts a worker, and then the coordinator, under load. Accounts on other workers stay available, and every
# response that a client received remains stored. Retrying all keys succeeds without repeating an effect, and the ledger
# balances.
. tests/cluster/nodes.sh
. tests/cluster/load.sh
# Recover sooner than the default of one minute, because a killed node's prepared transactions lock keys and accounts.
on_every_node -c "ALTER SYSTEM SET citus.recover_2pc_interval = '500ms'" -c 'SELECT pg_reload_conf()'
create_cluster
distribute_tables
create_ledger

# autocommit_calls CLIENT NUMBER: prints a debit, a credit and a request for one key, with results in load.sh's format.
# Calls fail quickly while a node is down. The pause keeps them from using up thousands of keys.
autocommit_calls() {
    local key="'client $1 key $2'" account=$(($2 % 32 + 1)) scope="'scope $(($2 % 16))'"
    cat <<SQL
SELECT 'debit', $key, debit_once($account, $key, 3);
SELECT 'credit', md5($key)::uuid FROM consume_once('load', md5($key)::uuid, $account, 2);
SELECT 'load:v1', $key, response FROM run_once($scope, 'load:v1', $key, jsonb_build_array($scope, $key), 'effect(jsonb)');
SELECT pg_sleep(0.005) \\g /dev/null
SQL
}
last_key() { cat "$WORK/last_key.$1"; }
# new_calls CLIENT: prints the calls for new keys, until the clients are stopped or the reading psql exits.
new_calls() {
    local n
    n=$(last_key "$1")
    while [ -e "$WORK/running" ]; do
        n=$((n + 1))
        echo $n >"$WORK/last_key.$1"
        autocommit_calls "$1" $n || break
    done
}
# send_without_retries CLIENT NODE: continues with the next call after an error, and reconnects if the session is killed.
send_without_retries() {
    echo 0 >"$WORK/last_key.$1"
    while [ -e "$WORK/running" ]; do
        new_calls "$1" | sql -h "$2/socket" -v ON_ERROR_STOP=0 >>"$WORK/responses.$1" 2>>"$WORK/errors" || true
    done
}

victim=${WORKERS[0]} survivor=${WORKERS[1]}
# debit_sql WORKER KEY: prints a debit of 1 from an account on that worker. The clients do not use the account, so no
# prepared transaction of a killed node can lock it.
debit_sql() { echo "SELECT debit_once($(account_on "$1"), '$2', 1)"; }
survivor_debit=$(debit_sql "$survivor" first)
victim_debit=$(debit_sql "$victim" first)
second_debit=$(debit_sql "$victim" second)
for client in 1 3 5; do send_without_retries $client "$survivor" & done
for client in 2 4 6; do send_without_retries $client "$COORDINATOR" & done
await_responses 100

kill_node "$victim"
await_responses 30
# A node that was committing on the victim can restart; see nodes_are_quiet in servers.sh.
for node in "$COORDINATOR" "$survivor"; do wait_for 1 on "$node" -c 'SELECT 1'; done
check "the coordinator debits a surviving worker's account" '{"balance": 999999}' "$(run -c "$survivor_debit")"
check 'the surviving worker replays the debit' '{"balance": 999999}' "$(on "$survivor" -c "$survivor_debit")"
check "a debit on the killed worker has a connection failure" 08006 "$(sqlstate_of run -c "$victim_debit")"
check 'the clients have received errors' yes "$(succeeds test -s "$WORK/errors")"
start_node "$victim"
await_responses 300
check 'a debit on the restarted worker succeeds' '{"balance": 999999}' "$(run -c "$victim_debit")"

kill_node "$COORDINATOR"
await_responses 10
check 'a worker debits without the coordinator' '{"balance": 999998}' "$(on "$survivor" -c "$second_debit")"
start_node "$COORDINATOR"
await_responses 300
stop_clients

# Citus commits or rolls back each leftover prepared transaction, using the log of the node that coordinated it.
prepared_transactions() { on_every_node -c 'SELECT gid FROM pg_prepared_xacts'; }
wait_for '' prepared_transactions
check 'no prepared transaction remains' '' "$(prepared_transactions)"
check_ledger 'after both crashes'
check_responses 'after both crashes'

# Retries every key, whether or not it received a response. No effect may run twice.
retry_all() { for n in $(seq "$(last_key "$1")"); do autocommit_calls "$1" "$n"; done | sql -h "$2/socket"; }
keys=0
for client in {1..6}; do
    keys=$((keys + $(last_key "$client")))
    retry_all "$client" "${NODES[client % 3]}" >"$WORK/retries.$client" &
done
wait
check_ledger "after retrying $keys keys"
check_responses 'after the retries'
for records in "request_result WHERE request_key LIKE 'client %'" processed_message idempotency_record; do
    check "each key has one record in $records" $keys "$(count "$records")"
done
check 'the retries return the first responses' '' "$(responses | comm -23 - <(sort "$WORK"/retries.*))"
