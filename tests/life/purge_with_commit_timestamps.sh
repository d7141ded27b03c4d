#!/usr/bin/env bash
# With track_commit_timestamp, retention counts from the commit, even for rows that plain SQL inserted without loading
# the library.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    echo 'SKIPPED: no cluster of the harness to configure'
    exit 77
fi
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/cluster.sh"
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d scheduled "$@" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
restart_with() {
    printf '%s\n' "$@" >>"$CLUSTER/data/postgresql.conf"
    cluster_ctl restart -m fast -w -t 60 --log "$CLUSTER/server.log"
}
expired() { # TABLE: prints its row count. In this test, every row's timestamp is past the retention period.
    run -c "SELECT count(*) FROM $1"
}

"$PSQL" -X -q -d postgres -c 'CREATE DATABASE scheduled TEMPLATE template0'
restart_with 'track_commit_timestamp = on'
run >/dev/null <<'SQL'
CREATE SCHEMA idempotency;
CREATE EXTENSION idempotency SCHEMA idempotency;
ALTER DATABASE scheduled SET search_path = public, idempotency;
SET search_path = public, idempotency;
SELECT define_operation('accept:v1', retention => '30 days'), define_operation('debit:v1', retention => '30 days', tombstone_retention => '30 days');
-- Simulates rows that committed long after their timestamps, in a session that has not loaded the library.
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'seen now', now() - interval '31 days');
INSERT INTO account VALUES (1, 1000);
INSERT INTO request_result VALUES (1, 'debit:v1', 'gone', 'null', '"gone"', now() - interval '61 days');
SQL
check 'a record counts from the commit that the server remembers, a mark from its own time' 1 "$(run -c 'SELECT purge_idempotency_batch(10)')"
check 'so that the record stays' 1 "$(expired accepted_message)"
restart_with 'track_commit_timestamp = off'
check 'and goes where the server remembers nothing' 1 "$(run -c 'SELECT purge_idempotency_batch(10)')"
echo ok
