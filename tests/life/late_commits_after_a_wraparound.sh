#!/usr/bin/env bash
# A late transaction commits long after it wrote its records, so their retention counts from the commit. The extension
# merges the IDs of such transactions into ranges. After a wraparound, a range can cover the xmin of an unrelated old
# record. That record must still be purged, and the records of late transactions must still be retained.
. tests/harness/scenario.sh
new_database wrapped
sql >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
SELECT configure_operation('accept:v1', '{"retention": "30 days"}');
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'old', now() - interval '60 days');
SQL

# Simulates the wraparound by advancing the epoch of transaction IDs.
cluster_ctl stop -m fast -w
as_server_user "$CLUSTER_BIN/pg_resetwal" --epoch 1 "$CLUSTER/data" >/dev/null
restart_server fast

sql >/dev/null <<'SQL'
-- Two transactions of the new epoch, with IDs on both sides of the old record's.
INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
SELECT (xmin::text::int8 + n)::text::xid, now() - interval '1 day 2 s', now() - interval '1 day'
  FROM accepted_message, unnest('{-1,1}'::int[]) AS n;
SELECT idempotency_compact_late_transactions();
-- A transaction that was prepared for 40 days (960 hours).
BEGIN;
SELECT accept_message('s', 'late');
UPDATE accepted_message SET accepted_at = accepted_at - interval '960 hours' WHERE message_id = 'late';
PREPARE TRANSACTION 'late';
COMMIT PREPARED 'late';
UPDATE idempotency_late_transaction SET started_at = started_at - interval '960 hours' WHERE seen_at IS NULL;
-- A late transaction that version 0.4.0 has recorded, with an ID but no start.
BEGIN;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'legacy', now() - interval '50 days');
INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at) VALUES (pg_current_xact_id()::xid, NULL, now());
COMMIT;
SQL

check 'a merged range covers the xmin of the old record' old \
    "$(run -c 'SELECT message_id FROM accepted_message AS r, idempotency_late_transaction AS l
        WHERE r.xmin::text::int8 BETWEEN l.transaction_id::text::int8 AND l.last_transaction_id::text::int8')"
check 'only the old record has expired according to idempotency_visible_at, which shards use' old \
    "$(run -c "SELECT message_id FROM accepted_message
        WHERE idempotency_visible_at(xmin, accepted_at) < now() - interval '30 days'")"
check 'the metrics count one expired record, once compaction has seen the prepared commit' 1 \
    "$(run -c BEGIN -c 'SELECT FROM idempotency_compact_late_transactions()' \
        -c 'SELECT sum(expired_records) FROM idempotency_metrics' -c ROLLBACK)"
check 'a purge deletes one record' 1 "$(run -c 'SELECT purge_idempotency_batch(10)')"
check 'the records of both late transactions remain' $'late\nlegacy' \
    "$(run -c 'SELECT message_id FROM accepted_message ORDER BY 1')"
