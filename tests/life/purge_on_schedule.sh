#!/usr/bin/env bash
# Schedules purging with pg_cron as docs/production.md describes, using a dedicated role and one transaction per batch.
# Also checks that with track_commit_timestamp, retention counts from the commit, even for rows that plain SQL inserted
# without loading the library.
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

if [ ! -e "$("$BIN/pg_config" --pkglibdir)/pg_cron.so" ]; then
    echo 'SKIPPED: this server has no pg_cron'
    exit 77
fi
restart_with "shared_preload_libraries = 'pg_cron'" "cron.database_name = 'scheduled'" "cron.host = '$PGHOST'"
run >/dev/null <<'SQL'
CREATE EXTENSION pg_cron;
CREATE ROLE purger LOGIN;
GRANT USAGE ON SCHEMA cron, idempotency TO purger;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 's', n, now() - interval '31 days' FROM generate_series(1, 2500) AS n;
SQL
# Extracts the manual's SQL block that begins with the comment '-- The schedule'.
awk '/^```/ { inside = /^```pgsql/; first = 1; next }
    inside && first { here = index($0, "-- The schedule") == 1; first = 0 }
    inside && here { print }' "$(dirname "${BASH_SOURCE[0]}")/../../docs/production.md" >"$CLUSTER/schedule.sql"
check 'the manual has a schedule' 1 "$(grep -c cron.schedule "$CLUSTER/schedule.sql")"
run -c "SELECT grant_idempotency('purger', 'operate', scopes => '{*}')" >/dev/null
PGUSER=purger run -f "$CLUSTER/schedule.sql" >/dev/null
check 'it is taken' 'purger|*/10 * * * *' "$(run -c 'SELECT username, schedule FROM cron.job')"
# Instead of waiting for the schedule, run the same command at server start.
PGUSER=purger run -c "SELECT cron.schedule(jobname, '@reboot', command) FROM cron.job" >/dev/null
restart_with ''
wait_for t run -c 'SELECT count(end_time) > 0 FROM cron.job_run_details'
check 'the job has run' 'succeeded|CALL' "$(run -c 'SELECT status, return_message FROM cron.job_run_details')"
check 'and purged all' 0 "$(expired accepted_message)"
check 'which shows in the progress' t "$(run -c "SELECT sum(records_purged) = 2500 FROM idempotency_purge_progress")"
echo ok
