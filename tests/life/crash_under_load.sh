#!/usr/bin/env bash
# Crashes the server under load, by killing first a backend and then the postmaster. After each restart, every record
# has its effect and response, the balances add up, every response that a client received is still stored, and the
# indexes match the tables. The load runs at each isolation level.
. tests/harness/scenario.sh
ACCOUNTS=8
BALANCE=1000000
KEYS=3000
ISOLATION_LEVELS=('read committed' 'repeatable read' serializable)
# Both limits are high enough for the load to last until the crash.
MAX_LOAD_SECONDS=3600
MAX_CLIENT_DEBITS=200000
# The crash comes after the client has received one of these debits. SERVER_RACE, below, can fail any single debit.
AWAITED_DEBITS='15[1-9]'

new_database crash
run -v accounts="$ACCOUNTS" -v balance="$BALANCE" <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account SELECT n, :balance FROM generate_series(1, :accounts) AS n;
CREATE TABLE effect (key text, n bigint GENERATED ALWAYS AS IDENTITY);
CREATE FUNCTION effect(request jsonb) RETURNS jsonb LANGUAGE sql AS
    'INSERT INTO effect (key) VALUES (request #>> ''{}'') RETURNING to_jsonb(n)';
CREATE TABLE applied (message_id text);
CREATE TABLE invoice (account_id bigint REFERENCES account, level text DEFAULT current_setting('transaction_isolation'));
SQL
has_amcheck=$(run -c "SELECT count(*) FROM pg_available_extensions WHERE name = 'amcheck'")
if [ "$has_amcheck" = 1 ]; then run -c 'CREATE EXTENSION amcheck'; fi

# The workload has contended accounts, colliding keys, rollbacks, and foreign key checks and updates on the same rows.
cat >"$WORK/calls" <<SQL
\\set account random(1, $ACCOUNTS)
\\set n random(1, $KEYS)
SELECT debit_once(:account, 'load ' || :n, 3);
SELECT consume_once('load', md5(:n::text)::uuid, :n % $ACCOUNTS + 1, 2);
SELECT state FROM run_once('load', 'test:v1', 'k' || :n, to_jsonb('k' || :n::text), 'effect(jsonb)');
INSERT INTO applied SELECT 'm' || :n WHERE accept_message('load', 'm' || :n);
BEGIN;
SELECT debit_once(:account, 'rolled back ' || :n, 3);
ROLLBACK;
INSERT INTO invoice VALUES (:account);
UPDATE account SET balance = balance WHERE account_id = :account;
SQL
# PostgreSQL itself can raise this error when a statement updates a row just as the previous updater rolls back. The
# statement has no effect, and docs/troubleshooting.md advises a retry. Any client of this workload can receive it.
SERVER_RACE='new multixact has more than one updating member'
# client_debits ROUND: prints debits that return KEY|BALANCE. A client receives that row only after the commit.
client_debits() {
    local n
    for ((n = 1; n <= MAX_CLIENT_DEBITS; n++)); do
        say "SELECT 'client $1 $n', debit_once($((n % ACCOUNTS + 1)), 'client $1 $n', 1) ->> 'balance';"
    done
}
# start_load ROUND: starts pgbench at each isolation level and a client, which all fail at the crash, and waits until
# all have made calls. After a serialization failure, pgbench starts its script again.
start_load() {
    local level
    run -c 'DELETE FROM invoice'
    for level in "${ISOLATION_LEVELS[@]}"; do
        PGOPTIONS="-c default_transaction_isolation=${level/ /\\ }" \
            "$CLIENT_BIN/pgbench" -n -c 2 -T "$MAX_LOAD_SECONDS" -f "$WORK/calls" >"$WORK/$level.log" 2>&1 || true &
    done
    client_debits "$1" | sql -v ON_ERROR_STOP=0 >>"$WORK/received" 2>"$WORK/client.log" || true &
    wait_for yes succeeds grep "^client $1 $AWAITED_DEBITS|" "$WORK/received"
    wait_for "${#ISOLATION_LEVELS[@]}" run -c 'SELECT count(DISTINCT level) FROM invoice'
}
count() { run -c "SELECT count(*) FROM $1"; }
check_recovery() { # SITUATION
    local tables="'{account,request_result,processed_message,accepted_message,idempotency_record}'::regclass[]"
    wait
    wait_for 1 run -c 'SELECT 1'
    check "$1: the load has no errors other than the crash and PostgreSQL's multixact error" '' \
        "$(matching ERROR "$WORK"/*.log | matching -vE "terminating connection|the database system is|$SERVER_RACE")"
    check "$1: balances plus debits minus credits equal the initial total" $((ACCOUNTS * BALANCE)) \
        "$(run -c "SELECT sum(balance) + (SELECT sum((request ->> 'amount')::bigint) FROM request_result)
            - (SELECT sum(amount) FROM processed_message) FROM account")"
    check "$1: no record is unfinished or lacks its effect" 0 "$(count "idempotency_record AS r WHERE state <> 'completed'
        OR 1 <> (SELECT count(*) FROM effect AS e WHERE e.key = r.request_key AND to_jsonb(e.n) = r.response)")"
    check "$1: no effect lacks its record" 0 "$(count 'effect WHERE key NOT IN (SELECT request_key FROM idempotency_record)')"
    check "$1: no effect ran twice" 0 "$(run -c 'SELECT count(*) - count(DISTINCT key) FROM effect')"
    check "$1: each accepted message was applied once, and no other" t \
        "$(run -c 'SELECT ARRAY(SELECT message_id FROM accepted_message ORDER BY 1) = ARRAY(TABLE applied ORDER BY 1)')"
    check "$1: no debit lacks its response" 0 "$(count "request_result WHERE response ->> 'balance' IS NULL")"
    check "$1: no rolled-back debit is stored" 0 "$(count "request_result WHERE request_key LIKE 'rolled back %'")"
    sql -c "SELECT request_key, response ->> 'balance' FROM request_result" | sort >"$WORK/stored"
    check "$1: no response that the client received is lost" '' "$(sort "$WORK/received" | comm -23 - "$WORK/stored")"
    check "$1: every retry replays the first response" 0 "$(count "request_result AS stored,
        debit_request(account_id, request_key, (request ->> 'amount')::bigint) AS retry
        WHERE NOT retry.replayed OR retry.response <> stored.response")"
    check "$1: the index finds every row that a sequential scan finds" t \
        "$(run -c 'SET enable_indexscan = off; SET enable_bitmapscan = off; SET enable_indexonlyscan = off' \
            -c 'SELECT bool_and(EXISTS (SELECT FROM find_request(account_id::text, operation, request_key)))
                  FROM request_result')"
    if [ "$has_amcheck" = 1 ]; then
        check "$1: amcheck finds no corruption" '' \
            "$(run -c "SELECT bt_index_check(indexrelid::regclass, true) FROM pg_index WHERE indrelid = ANY ($tables)" \
                -c "SELECT h.* FROM unnest($tables) AS t, verify_heapam(t) AS h")"
    fi
}

start_load 1
kill -KILL "$(run -c "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench' LIMIT 1")"
check_recovery 'after killing a backend'

start_load 2
kill -KILL "$(head -n 1 "$CLUSTER/data/postmaster.pid")"
# Retries, because the killed postmaster's children hold its shared memory until they exit.
wait_for yes succeeds cluster_ctl start -w -t 60 --log "$CLUSTER/server.log"
check_recovery 'after killing the postmaster'
check 'a new debit succeeds after both crashes' '{"balance": 1}' \
    "$(run -c 'UPDATE account SET balance = 2 WHERE account_id = 1' -c "SELECT debit_once(1, 'after', 1)")"
