# shellcheck shell=bash
# call_baseline.sh FIRST_CALLER SETUP: installs the benchmark's baselines, and runs the SQL in SETUP. Then makes four
# calls with the pgbench script OUT/script: the first call, a concurrent duplicate, a retry and a different request.
# Prints 'CALLER: ERROR' for each failed call, the responses as JSON, and the total balance. Sourced through sh.run.

# call NAME [NUMBER] sends request NUMBER with the key 'k'. Without an effect, a first call stores the response "NAME".
call() {
    PGAPPNAME=$1 PGOPTIONS='-c statement_timeout=60s' "$CLIENT_BIN/pgbench" -n -t 1 -M prepared -f "$OUT/script" \
        -D account=1 -D operation=a:v1 -D key=k -D "amount=${2:-1}" -D "request=${2:-1}" -D "response=\"$1\"" \
        2>&1 >/dev/null | sed -n "s/.*ERROR: */$1: /p" || true
}
PGOPTIONS='-c client_min_messages=warning' sql -f tests/bench/sql/baselines.sql -c "$2"
call "$1" &
is_held="SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')"
while kill -0 $! 2>/dev/null && [ "$(sql -c "$is_held")" = f ]; do sleep 0.01; done
call duplicate
wait
call retry
call different 2
sql -c "SELECT json_object_agg(caller, response) FROM responses" \
    -c "SELECT sum(balance) FROM (TABLE by_hand.account UNION ALL TABLE reserving.account) AS accounts"
