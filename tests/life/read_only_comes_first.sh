#!/usr/bin/env bash
# On a hot standby or in a read-only transaction, a first call fails immediately with 25006, regardless of wait_timeout.
# It must not wait for another transaction that holds the key. Retries of finished calls are replayed.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -v VERBOSITY=verbose -d readonly "$@" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
"$PSQL" -X -q -d postgres -c 'CREATE DATABASE readonly TEMPLATE template0'
run >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 1000);
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT request';
SELECT debit_once(1, 'old', 100), consume_once('s', md5('old')::uuid, 1, 5);
SELECT state FROM run_sql_once('s', 'test:v1', 'old', '1', 'SELECT 7');
SELECT accept_message('s', 'old');
SQL
# One open transaction on the primary holds the key in each record table.
coproc HOLDER { "$PSQL" -X -q -A -t -d readonly 2>&1; }
printf '%s\n' 'BEGIN;' "SELECT debit_once(1, 'k', 100);" "SELECT consume_once('s', md5('k')::uuid, 1, 5);" \
    "SELECT state FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 7');" \
    "SELECT accept_message('s', 'k');" "SELECT accept_position('s', 'k', 5);" 'SELECT pg_current_wal_insert_lsn();' '\echo @' >&"${HOLDER[1]}"
held=""
while read -r line <&"${HOLDER[0]}" && [ "$line" != @ ]; do held=$line; done
holder_pid=$(run -c "SELECT pid FROM pg_stat_activity WHERE datname = 'readonly' AND state = 'idle in transaction'")
[ -n "$holder_pid" ] || { echo 'FAILED: nobody holds the keys'; exit 1; }
still_held() { [ "$(PGHOST=$PRIMARY run -c "SELECT count(*) FROM pg_stat_activity WHERE pid = $holder_pid AND state = 'idle in transaction'")" = 1 ]; }
PRIMARY=$PGHOST

# A first call through each entry point. KEY is a placeholder.
CALLS=(
    "SELECT debit_once(1, 'KEY', 100)"
    "SELECT state FROM debit_request(1, 'KEY', 100)"
    "SELECT consume_once('s', md5('KEY')::uuid, 1, 5)"
    "SELECT state FROM run_sql_once('s', 'test:v1', 'KEY', '1', 'SELECT 7')"
    "SELECT state FROM run_once('s', 'test:v1', 'KEY', '1', 'pay(jsonb)')"
    "SELECT accept_message('s', 'KEY')"
    "SELECT verdict FROM accept_messages('s', '{KEY}')"
    "SELECT state FROM reserve_request('s', 'test:v1', 'KEY', '1')"
    "SELECT state FROM abandon_request('s', 'test:v1', 'KEY')"
    "SELECT state FROM abandon_request('1', 'debit:v1', 'KEY')"
    "SELECT state FROM abandon_request('s', 'consume:v1', md5('KEY')::uuid::text)"
    "SELECT accept_position('s', 'KEY', 5)"
    "SELECT verdict FROM consume_batch('s', '{KEY}', '{1}', 'pay(jsonb)')"
    "SELECT state FROM begin_attempt('s', 'test:v1', 'KEY', '1')"
    "SELECT rename_subscriber('s', 'KEY')"
)
LIMITS=(0 60s -1)
if [ -n "${LONG:-}" ]; then LIMITS+=(1s); fi
# all LABEL PREAMBLE: checks every entry point with every wait_timeout, on both access paths. statement_timeout only
# keeps a call that wrongly waits from hanging the test.
all() {
    local where=$1 preamble=$2 access limit call statement
    for access in auto spi; do
        for limit in "${LIMITS[@]}"; do
            for call in "${CALLS[@]}"; do
                statement=${call//KEY/k}
                check_match "$where, $access, a limit of $limit: ${statement%%(*}" 'ERROR:  25006:' "$(run -c "SET statement_timeout = '60s'" \
                    -c "SET idempotency.table_access = '$access'" -c "SET idempotency.wait_timeout = '$limit'" -c "$preamble" -c "$statement" || true)"
            done
        done
        still_held || { echo "FAILED: $where: the holder has gone"; exit 1; }
        for call in "${CALLS[@]:0:7}"; do
            statement=${call//KEY/old}
            # run_once replays the record that run_sql_once stored, because the effect is not part of the request.
            check_match "$where, $access, a retry: ${statement%%(*}" '^([{]"balance": 900[}]|completed|f|duplicate|)$' "$(run -c "SET idempotency.table_access = '$access'" -c "SET idempotency.wait_timeout = 0" -c "$preamble" -c "$statement" || true)"
        done
    done
}
all 'in a read-only transaction' 'SET default_transaction_read_only = on'
# The same applies at every isolation level, and when the transaction becomes read-only after a savepoint.
for level in 'READ COMMITTED' 'REPEATABLE READ' SERIALIZABLE; do
    check_match "read-only at $level" 'ERROR:  25006:' "$(run -c "SET statement_timeout = '60s'" -c 'SET idempotency.wait_timeout = 0' -c "BEGIN ISOLATION LEVEL $level READ ONLY" -c "${CALLS[0]//KEY/k}" || true)"
done
check_match 'read-only since a savepoint' 'ERROR:  25006:' "$(run -c "SET statement_timeout = '60s'" -c 'SET idempotency.wait_timeout = 0' -c BEGIN -c "SAVEPOINT s" -c 'SET transaction_read_only = on' -c "${CALLS[3]//KEY/k}" || true)"
# A key that no transaction holds is rejected too, and lookups still work.
check_match 'a key that is free' 'ERROR:  25006:' "$(run -c 'SET idempotency.wait_timeout = 0' -c 'SET default_transaction_read_only = on' -c "${CALLS[0]//KEY/free}" || true)"
check_match 'find_request answers' '^0$' "$(run -c 'SET default_transaction_read_only = on' -c "SELECT count(*) FROM find_request('s', 'test:v1', 'k')")"

if [ -n "${HARNESS_CLUSTER:-}" ] && [ -x "$BIN/pg_basebackup" ] && [ -e "$("$BIN/pg_config" --pkglibdir)/libpqwalreceiver.so" ]; then
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/cluster.sh"
    STANDBY=$(mktemp -d /tmp/idem.XXXXXX)
    standby_ctl() {
        as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$BIN/pg_ctl" --pgdata "$STANDBY/data" "$@" >>"$STANDBY/pg_ctl.log" 2>&1 </dev/null
    }
    # Stops only the standby. The harness stops the primary.
    standby_stop() {
        if [ -e "$STANDBY/data/postmaster.pid" ]; then standby_ctl stop -m immediate -w || true; fi
        rm -rf "$STANDBY" "$WORK"
    }
    on_exit standby_stop
    chmod 755 "$STANDBY"
    mkdir "$STANDBY/socket"
    if is_root; then chown -R "$SERVER_USER:" "$STANDBY"; fi
    # The backup's checkpoint does not wait for the holder's open transaction.
    as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$BIN/pg_basebackup" --host "$PRIMARY" --port "$PGPORT" --username "$PGUSER" \
        --pgdata "$STANDBY/data" --write-recovery-conf --wal-method stream --checkpoint fast --no-sync >"$STANDBY/backup.log" 2>&1 ||
        { cat "$STANDBY/backup.log"; exit 1; }
    printf '%s\n' "unix_socket_directories = '$STANDBY/socket'" "hot_standby = on" >>"$STANDBY/data/postgresql.conf"
    standby_ctl start -w -t 60 --log "$STANDBY/server.log" || { tail -n 30 "$STANDBY/server.log"; exit 1; }
    export PGHOST=$STANDBY/socket
    wait_for t run -c "SELECT pg_is_in_recovery() AND pg_last_wal_replay_lsn() >= '$held'"
    all 'on a standby' 'SELECT'
    export PGHOST=$PRIMARY
else
    echo 'SKIPPED: no cluster of the harness, or no pg_basebackup, to make a standby with'
fi
still_held || { echo 'FAILED: the holder has gone'; exit 1; }
printf 'COMMIT;\n' >&"${HOLDER[1]}"
# shellcheck disable=SC2153
holder=$HOLDER_PID # Saved because bash unsets HOLDER_PID when the session exits.
eval "exec ${HOLDER[1]}>&-"
wait "$holder" || true
check_match 'nobody but the holder and the first calls has written' '^2 2 2 2$' "$(run -F ' ' -c 'SELECT (SELECT count(*) FROM request_result), (SELECT count(*) FROM processed_message), (SELECT count(*) FROM idempotency_record), (SELECT count(*) FROM accepted_message)')"
echo ok
