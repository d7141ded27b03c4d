#!/usr/bin/env bash
# With track_commit_timestamp, retention counts from the commit, even for rows that plain SQL inserted without loading
# the library.
. tests/harness/scenario.sh
RETENTION_DAYS=30
TOMBSTONE_DAYS=30

new_database timestamps
sql -c 'ALTER SYSTEM SET track_commit_timestamp = on' -c 'ALTER DATABASE timestamps SET search_path = public, idempotency'
restart_server fast
sql >/dev/null <<SQL
CREATE SCHEMA idempotency;
CREATE EXTENSION idempotency SCHEMA idempotency;
SELECT configure_operation('accept:v1', '{"retention": "$RETENTION_DAYS days"}');
SELECT configure_operation('debit:v1', '{"retention": "$RETENTION_DAYS days", "tombstone_retention": "$TOMBSTONE_DAYS days"}');
SQL

# A new session inserts a message and the tombstone of a debit. Both commit now, but have expired by their own timestamps.
sql <<SQL
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
VALUES ('s', 'seen now', now() - interval '$((RETENTION_DAYS + 1)) days');
INSERT INTO account VALUES (1, 1000);
INSERT INTO request_result
VALUES (1, 'debit:v1', 'gone', 'null', '"gone"', now() - interval '$((RETENTION_DAYS + TOMBSTONE_DAYS + 1)) days');
SQL
check 'the purge deletes one row: the tombstone, which expires by its own timestamp' 1 \
    "$(run -c 'SELECT purge_idempotency_batch(10)')"
check 'the message stays, because its retention counts from the commit' 1 "$(run -c 'SELECT count(*) FROM accepted_message')"

sql -c 'ALTER SYSTEM SET track_commit_timestamp = off'
restart_server fast
check 'without commit timestamps, the purge deletes the message' 1 "$(run -c 'SELECT purge_idempotency_batch(10)')"
