#!/usr/bin/env bash
# After transaction IDs have wrapped around, merged late transactions cover the xmin of old records. Those records must
# still be purged, and the records of late transactions must still be retained.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    echo 'SKIPPED: no cluster of the harness to restart'
    exit 77
fi
for library in scripts/lib/common.sh scripts/lib/cluster.sh tests/harness/assertions.sh; do
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../$library"
done
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d wrapped "$@" 2>&1; }
"$PSQL" -X -q -d postgres -c 'CREATE DATABASE wrapped TEMPLATE template0'
run >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
SELECT define_operation('accept:v1', retention => '30 days');
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'old', now() - interval '60 days');
SQL

cluster_ctl stop -m fast -w
as_server_user "$BIN/pg_resetwal" --epoch 1 "$CLUSTER/data" >/dev/null
cluster_ctl start -w -t 60 --log "$CLUSTER/server.log"

run >/dev/null <<'SQL'
-- Two transactions of the new epoch, with IDs on both sides of the old record's.
INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
SELECT (xmin::text::int8 + n)::text::xid, now() - interval '1 day 2 s', now() - interval '1 day'
  FROM accepted_message, unnest('{-1,1}'::int[]) AS n;
SELECT idempotency_compact_late_transactions();
-- A transaction that was prepared for 40 days.
BEGIN;
SELECT accept_message('s', 'late');
UPDATE accepted_message SET accepted_at = accepted_at - interval '960 hours' WHERE message_id = 'late';
PREPARE TRANSACTION 'late';
COMMIT PREPARED 'late';
UPDATE idempotency_late_transaction SET started_at = started_at - interval '960 hours' WHERE seen_at IS NULL;
-- A late transaction that version 0.4.0 has recorded, with an ID but no start.
BEGIN;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'released', now() - interval '50 days');
INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at) VALUES (pg_current_xact_id()::xid, NULL, now());
COMMIT;
SQL
check 'a merged range covers the xmin of the old record' old "$(run -c 'SELECT message_id FROM accepted_message AS r, idempotency_late_transaction AS l
    WHERE r.xmin::text::int8 BETWEEN l.transaction_id::text::int8 AND l.last_transaction_id::text::int8')"
check 'only that record is due, by the rule for shards' old \
    "$(run -c "SELECT message_id FROM accepted_message WHERE idempotency_visible_at(xmin, accepted_at) < now() - interval '30 days'")"
check '  and in the metrics, once a purge has seen the prepared commit' 1 "$(run -c BEGIN \
    -c 'SELECT FROM idempotency_compact_late_transactions()' -c 'SELECT sum(expired_records) FROM idempotency_metrics')"
check 'a purge deletes only that record' $'1\nlate\nreleased' \
    "$(run -c 'SELECT purge_idempotency_batch(10)' -c 'SELECT message_id FROM accepted_message ORDER BY 1')"
echo ok
