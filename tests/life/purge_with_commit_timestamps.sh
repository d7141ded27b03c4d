#!/usr/bin/env bash
# With track_commit_timestamp, retention counts from the commit, even for rows that plain SQL inserted without loading
# the library.
. tests/harness/scenario.sh

new_database timestamps
sql -c 'ALTER SYSTEM SET track_commit_timestamp = on' -c 'ALTER DATABASE timestamps SET search_path = public, idempotency'
restart_server fast
sql >/dev/null <<'SQL'
CREATE SCHEMA idempotency;
CREATE EXTENSION idempotency SCHEMA idempotency;
SELECT define_operation('accept:v1', retention => '30 days');
SELECT define_operation('debit:v1', retention => '30 days', tombstone_retention => '30 days');
SQL

# A new session inserts a message and the tombstone of a debit. Both commit now, but have expired by their own timestamps.
sql <<'SQL'
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'seen now', now() - interval '31 days');
INSERT INTO account VALUES (1, 1000);
INSERT INTO request_result VALUES (1, 'debit:v1', 'gone', 'null', '"gone"', now() - interval '61 days');
SQL
check 'the purge deletes one row: the tombstone, which expires by its own timestamp' 1 \
    "$(run -c 'SELECT purge_idempotency_batch(10)')"
check 'the message stays, because its retention counts from the commit' 1 "$(run -c 'SELECT count(*) FROM accepted_message')"

sql -c 'ALTER SYSTEM SET track_commit_timestamp = off'
restart_server fast
check 'without commit timestamps, the purge deletes the message' 1 "$(run -c 'SELECT purge_idempotency_batch(10)')"
