#!/usr/bin/env bash
# Kills and restarts a worker, and then the coordinator, under load. Accounts on other workers stay available, and every
# response that a client received remains stored. Retrying all keys succeeds without repeating an effect, and the ledger
# balances.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
# Recover sooner than the default of one minute, because a killed node's prepared transactions lock keys and accounts.
# shellcheck disable=SC2153
for node in "${NODES[@]}"; do
    on "$node" -c "ALTER SYSTEM SET citus.recover_2pc_interval = '500ms'" -c 'SELECT pg_reload_conf()' -d postgres >/dev/null
done
join
distribute_tables
ledger

# Stops the clients when the script exits for any reason.
trap 'rm -f "$WORK/on"; wait || true; rm -rf "$WORK"' EXIT

# calls CLIENT FROM TO: prints a debit, a message and a run_once call for each key number from FROM to TO. Each result
# is labelled with its key and the kind of call.
calls() {
    awk -v client="$1" -v from="$2" -v to="$3" 'BEGIN {
        for (n = from; n <= to; n++) {
            account = n % 32 + 1; key = "told " client " " n; scope = "scope " n % 16
            printf "SELECT '\''%s debit '\'' || (debit_once(%d, '\''%s'\'', 3) ->> '\''balance'\'');\n", key, account, key
            printf "SELECT '\''%s message '\'' || coalesce(consume_once('\''told'\'', md5('\''%s'\'')::uuid, %d, 2)::text, '\''redelivered'\'');\n", key, key, account
            printf "SELECT '\''%s effect '\'' || response::text FROM run_once('\''%s'\'', '\''told:v1'\'', '\''%s'\'', '\''[\"%s\", \"%s\"]'\'', '\''effect(jsonb)'\'');\n", key, scope, key, scope, key
            # Calls fail quickly while a node is down. The pause keeps them from using up thousands of keys.
            print "SELECT pg_sleep(0.005) \\g /dev/null"
        } }'
}
CLIENTS=6
# client N NODE: sends new keys as long as the file $WORK/on exists, and continues after errors.
client() {
    local n=0
    while [ -e "$WORK/on" ]; do
        # If the server ends the session, the outer loop reconnects and continues with the next key.
        while [ -e "$WORK/on" ]; do
            n=$((n + 1))
            echo $n >"$WORK/sent.$1"
            calls "$1" $n $n || break
        done 2>/dev/null | PGHOST=$2/socket "$PSQL" -X -q -A -t -d spread >>"$WORK/told.$1" 2>>"$WORK/errors.$1" || true
        n=$(cat "$WORK/sent.$1")
    done
}
told() { cat "$WORK"/told.* 2>/dev/null | wc -l; }
# grows COUNT LABEL: waits until the clients have received COUNT more responses.
grows() {
    local from
    from=$(told)
    for _ in $(seq 600); do
        if [ "$(told)" -ge $((from + $1)) ]; then return; fi
        sleep 0.1
    done
    echo "FAILED: $2: no answers come"
    tail -n 3 "$WORK"/errors.*
    exit 1
}
load() { # NODE...: starts the clients on these nodes.
    local n nodes=("$@")
    touch "$WORK/on"
    for n in $(seq $CLIENTS); do
        client "$n" "${nodes[$((n % ${#nodes[@]}))]}" &
    done
    grows 100 'the load'
}
kill_node() { kill -9 "$(head -n 1 "$1/data/postmaster.pid")"; }
# account_on INDEX: prints an account that is stored on the worker with this zero-based index.
account_on() {
    run -c "SELECT a FROM generate_series(1, 32) AS a JOIN pg_dist_shard_placement ON shardid = get_shard_id_for_distribution_column('account', a)
        WHERE nodename = '${WORKERS[$1]}/socket' LIMIT 1"
}

here=$(account_on 0)
there=$(account_on 1)
load "${NODES[0]}" "${NODES[2]}"
kill_node "${WORKERS[0]}"
check 'a worker is killed: accounts of the other are served' '{"balance": ' "$(run -c "SELECT debit_once($there, 'meanwhile', 1)" | cut -c 1-12)"
check '  through it as well' '{"balance": ' "$(on "${WORKERS[1]}" -c "SELECT debit_once($there, 'meanwhile', 1)" | cut -c 1-12)"
check '  and its own fail' ERROR "$(run -c "SELECT debit_once($here, 'meanwhile', 1)" | head -n 1 | cut -c 1-5)"
grows 30 'while a worker is down'
check '  clients have met it' t "$([ -n "$(cat "$WORK"/errors.*)" ] && echo t)"
start "${WORKERS[0]}"
grows 300 'after the worker has come back'
check '  it has come back: its accounts are served' '{"balance": ' "$(run -c "SELECT debit_once($here, 'meanwhile', 1)" | cut -c 1-12)"
kill_node "${NODES[0]}"
grows 10 'while the coordinator is down'
check 'the coordinator is killed: calls through a worker are served' '{"balance": ' "$(on "${WORKERS[1]}" -c "SELECT debit_once($here, 'headless', 1)" | cut -c 1-12)"
start "${NODES[0]}"
grows 300 'after the coordinator has come back'
rm "$WORK/on"
wait

# Citus commits or rolls back each leftover prepared transaction, using the log of the node that coordinated it.
undecided() { on_every_node -c "SELECT count(*) FROM pg_prepared_xacts WHERE database = 'spread'" | sort -u | tr -d '\n'; }
for _ in $(seq 300); do
    if [ "$(undecided)" = 0 ]; then break; fi
    sleep 0.1
done
check 'nothing stays undecided' 0 "$(undecided)"
ledger_holds 'after both'

stands() { # WHEN: checks that every response that a client received is stored.
    run -c "SELECT request_key || ' debit ' || (response ->> 'balance') FROM request_result WHERE request_key LIKE 'told %'" >"$WORK/kept"
    run -c "SELECT request_key || ' effect ' || response::text FROM idempotency_record" >>"$WORK/kept"
    grep -hE '^told [0-9]+ [0-9]+ (debit|effect) [0-9]+$' "$WORK"/told.* | sort >"$WORK/said"
    check "$1: what clients were told ($(wc -l <"$WORK/said")) stands" '' "$(comm -23 "$WORK/said" <(sort "$WORK/kept") | head -n 5)"
}
stands 'after both'
run -c "SELECT message_id FROM processed_message" | sort >"$WORK/kept"
grep -hE '^told [0-9]+ [0-9]+ message ' "$WORK"/told.* | sed 's/ message .*//' | while read -r key; do printf %s "$key" | md5sum; done |
    sed -E 's/^(.{8})(.{4})(.{4})(.{4})(.{12}).*/\1-\2-\3-\4-\5/' | sort -u >"$WORK/said"
check "and the messages ($(wc -l <"$WORK/said"))" '' "$(comm -23 "$WORK/said" "$WORK/kept" | head -n 5)"

# Retries every key, whether or not it received a response. No effect may run twice.
keys=0 pids=()
for n in $(seq $CLIENTS); do
    keys=$((keys + $(cat "$WORK/sent.$n")))
    calls "$n" 1 "$(cat "$WORK/sent.$n")" | on "${NODES[$((n % 3))]}" >"$WORK/again.$n" &
    pids+=($!)
done
for pid in "${pids[@]}"; do
    wait "$pid" || { grep -h ERROR "$WORK"/again.*; echo 'FAILED: a retry'; exit 1; }
done
ledger_holds "after a retry of all $keys keys"
stands 'after the retries'
check 'each key has one record in each table' "$keys $keys $keys" "$(run -c "SELECT count(*) FROM request_result WHERE request_key LIKE 'told %'" \
    -c 'SELECT count(*) FROM processed_message' -c 'SELECT count(*) FROM idempotency_record' | paste -sd ' ')"
check 'the retries had the first replies' '' "$(cat "$WORK"/again.* | grep -vE ' message ' | sort | comm -13 - <(grep -hE '^told [0-9]+ [0-9]+ (debit|effect) [0-9]+$' "$WORK"/told.* | sort -u) | head -n 5)"
echo ok
