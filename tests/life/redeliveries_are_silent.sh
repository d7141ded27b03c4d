#!/usr/bin/env bash
# On both access paths, 100 redeliveries of each kind of message must log no WARNING or ERROR, write no row version and
# consume no transaction ID.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
LOG=${HARNESS_CLUSTER:?}/server.log
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d silent "$@"; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
# Disables autovacuum, whose activity could be mistaken for writes by the calls.
"$PSQL" -X -q -d postgres -c 'ALTER SYSTEM SET autovacuum = off' -c 'SELECT pg_reload_conf()' \
    -c 'CREATE DATABASE silent TEMPLATE template0' >/dev/null
run >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 0);
CREATE FUNCTION take(message jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT message';
SQL

DELIVERIES=(
    "SELECT accept_message('s', 'one'), accept_message('s', 'two', '{\"n\": 2}')"
    "SELECT verdict FROM accept_messages('s', '{a,b,a}', '{1,2,1}')"
    "SELECT accept_position('s', 'log/0', 7)"
    "SELECT verdict FROM consume_batch('s', '{c,d,c}', '{3,4,3}', 'take(jsonb)')"
    "SELECT consume_once('s', md5('e')::uuid, 1, 5, '{\"n\": 5}')"
)
deliver() { # TIMES [SETTING]
    local delivery
    for delivery in "${DELIVERIES[@]}"; do
        for _ in $(seq "$1"); do printf '%s;\n' "$delivery"; done
    done | run -c "${2:-SELECT}" -f - >/dev/null
}
alarms() { grep -cE ' (WARNING|ERROR|FATAL|PANIC):  ' "$LOG" || true; }
next_transaction() { run -c 'SELECT pg_snapshot_xmax(pg_current_snapshot())'; }
rows() {
    run -c "SELECT md5(string_agg(r, ';' ORDER BY r)) FROM (
        SELECT concat_ws(',', 'm', ctid, xmin, xmax) FROM accepted_message UNION ALL
        SELECT concat_ws(',', 'p', ctid, xmin, xmax) FROM accepted_position UNION ALL
        SELECT concat_ws(',', 'c', ctid, xmin, xmax) FROM processed_message UNION ALL
        SELECT concat_ws(',', 'a', ctid, xmin, xmax) FROM account) AS v (r)"
}
written() {
    run -c 'DO $$ BEGIN PERFORM pg_stat_force_next_flush(); END $$' -c "SELECT sum(n_tup_ins), sum(n_tup_upd), sum(n_tup_del), sum(n_dead_tup)
        FROM pg_stat_user_tables WHERE relname IN ('accepted_message', 'accepted_position', 'processed_message', 'account')"
}

deliver 1
before=$(alarms) transaction=$(next_transaction) rows=$(rows) written=$(written)
check 'the first deliveries were written' 1 "$([[ $written =~ ^[1-9] ]] && echo 1)"
for way in auto spi; do
    deliver 100 "SET idempotency.table_access = '$way'"
    check "$way: no WARNING or ERROR in the log" "$before" "$(alarms)"
    check "$way: no transaction id" "$transaction" "$(next_transaction)"
    check "$way: no row has another version" "$rows" "$(rows)"
    check "$way: nothing was inserted, updated or deleted" "$written" "$(written)"
done
# Verifies that the checks above can detect a logged error and a consumed transaction ID.
run -c "SELECT accept_message('s', 'two', '{\"n\": 3}')" >/dev/null 2>&1 || true
check 'a message with another content does log an ERROR' "$((before + 1))" "$(alarms)"
run -c "SELECT accept_message('s', 'three')" >/dev/null
check 'a first delivery does take a transaction id' 1 "$((transaction < $(next_transaction)))"
echo ok
