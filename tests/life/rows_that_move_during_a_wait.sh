#!/usr/bin/env bash
# With old_snapshot_threshold, VACUUM can remove an account's row version while a call that has read it is waiting, and
# another row can reuse its TID. The call must still debit the correct account.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d moved "$@" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    echo 'SKIPPED: no cluster of the harness to restart with old_snapshot_threshold'
    exit 77
fi
if [ "$("$PSQL" -X -q -A -t -d postgres -c "SELECT count(*) FROM pg_settings WHERE name = 'old_snapshot_threshold'")" = 0 ]; then
    echo 'SKIPPED: this server has no old_snapshot_threshold, and leaves a row its place as long as anybody may see it'
    exit 77
fi
"$PSQL" -X -q -d postgres -c "ALTER SYSTEM SET old_snapshot_threshold = '1min'" -c 'CREATE DATABASE moved TEMPLATE template0'
"$(dirname "${BASH_SOURCE[0]}")/../harness/restart.sh"
run -c 'CREATE EXTENSION idempotency' -c 'INSERT INTO account SELECT n, 1000 FROM generate_series(1, 50) AS n' >/dev/null
check 'the accounts stand first' '(0,1) (0,2)' "$(run -c "SELECT string_agg(ctid::text, ' ' ORDER BY account_id) FROM account WHERE account_id < 3")"

# Takes the lock that CREATE INDEX takes, which blocks writes but not lookups. The holder has no transaction ID, so it
# does not keep VACUUM from removing old rows.
coproc HOLDER { PGAPPNAME=holder "$PSQL" -X -q -A -t -d moved 2>&1; }
holder=$HOLDER_PID
printf '%s\n' 'BEGIN;' 'LOCK TABLE request_result IN SHARE MODE;' >&"${HOLDER[1]}"
wait_for 1 run -c "SELECT count(*) FROM pg_locks WHERE mode = 'ShareLock' AND relation = 'request_result'::regclass AND granted"
calls=()
account=0
for access in auto spi; do
    account=$((account + 1))
    PGAPPNAME=caller run -c "SET idempotency.table_access = '$access'" -c "SELECT debit_once($account, 'k', 10)" >"$WORK/$access" &
    calls+=($!)
done
wait_for 2 run -c "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'caller' AND wait_event_type = 'Lock'"
run -c 'BEGIN' -c 'DELETE FROM account WHERE account_id < 3' -c 'INSERT INTO account VALUES (1, 1000), (2, 1000)' -c 'COMMIT'
freed=
for _ in $(seq 60); do
    run -c 'SELECT pg_current_xact_id()' >/dev/null
    if [[ $(run -c 'VACUUM (INDEX_CLEANUP ON, VERBOSE) account') = *'tuples: 2 removed'* ]]; then
        freed=yes
        break
    fi
    sleep 3
done
check 'the places of the two rows become free' yes "$freed"
check 'and are given to others' '(0,1) (0,2)' \
    "$(run -c "WITH new AS (INSERT INTO account VALUES (98, 5000), (99, 5000) RETURNING ctid) SELECT string_agg(ctid::text, ' ' ORDER BY ctid) FROM new")"
printf 'COMMIT;\n' >&"${HOLDER[1]}"
eval "exec ${HOLDER[1]}>&-"
wait "$holder" || true
wait "${calls[@]}" || true
for access in auto spi; do check "the call goes on, $access" '{"balance": 990}' "$(cat "$WORK/$access")"; done
check 'with its own account' '1 990, 2 990, 98 5000, 99 5000' \
    "$(run -c "SELECT string_agg(account_id || ' ' || balance, ', ' ORDER BY account_id) FROM account WHERE account_id < 3 OR account_id > 50")"
echo ok
