#!/usr/bin/env bash
# A publisher of all tables and its subscriber each purge, record their late transactions and create a provider secret.
# Replication must continue without conflicts, and each server must keep its local state.
set -euo pipefail
# shellcheck source=tests/harness/logical.sh
. "$(dirname "${BASH_SOURCE[0]}")/../harness/logical.sh"

# Makes a server write its local state: a provider secret, a late transaction and purge progress.
work() { # DATABASE KEY
    run "$1" >/dev/null <<SQL
SELECT state FROM begin_attempt('$1', 'call:v1', '$2', '{}');
BEGIN;
SELECT accept_message('$1', 'late $2');
PREPARE TRANSACTION '$1 $2';
COMMIT PREPARED '$1 $2';
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT '$1 $2', n, now() - interval '2 days' FROM generate_series(1, 10) AS n;
CALL purge_idempotency(batch_size => 3);
SQL
}
local_rows="SELECT (SELECT md5(string_agg(p::text, ';' ORDER BY p.relation::oid)) FROM idempotency_purge_state AS p),
    (SELECT md5(string_agg(l::text, ';' ORDER BY l.seen_at)) FROM idempotency_late_transaction AS l),
    (SELECT secret FROM idempotency_provider_secret)"
arrives() { # DESCRIPTION QUERY: checks that QUERY returns true on the subscriber, after replication.
    wait_for t run subscriber -c "$2"
    check "$1" t "$(run subscriber -c "$2")"
}

for name in publisher subscriber; do
    "$PSQL" -X -q -d postgres -c "CREATE DATABASE $name TEMPLATE template0"
    run "$name" -c 'CREATE EXTENSION idempotency' -c 'INSERT INTO account SELECT 1, 1000 WHERE current_database() = '\''publisher'\'
done
run publisher >/dev/null <<'SQL'
SELECT define_operation('accept:v1', retention => '1 day');
CREATE PUBLICATION of_all FOR ALL TABLES;
SELECT pg_create_logical_replication_slot('to_subscriber', 'pgoutput');
SQL
work publisher before
work subscriber before
before=$(run subscriber -c "$local_rows")
run subscriber <<SQL
CREATE SUBSCRIPTION of_all CONNECTION 'host=$PGHOST port=$PGPORT user=$PGUSER dbname=publisher' PUBLICATION of_all
    WITH (create_slot = false, slot_name = 'to_subscriber');
SQL
arrives 'the first copy is whole' "SELECT count(*) > 0 AND bool_and(srsubstate = 'r') FROM pg_subscription_rel"
work publisher after
run publisher -c "SELECT debit_once(1, 'after all of it', 1)" >/dev/null
arrives 'a debit after it arrives' "SELECT count(*) = 1 FROM request_result"
check 'what tells of the subscriber is as it was' "$before" "$(run subscriber -c "$local_rows")"
work subscriber after
run publisher -c "SELECT debit_once(1, 'at last', 1)" >/dev/null
arrives 'and so does one after the subscriber has purged again' "SELECT count(*) = 2 FROM request_result"
check 'the subscriber has purged its own' 0 "$(run subscriber -c "SELECT count(*) FROM accepted_message WHERE accepted_at < now() - interval '1 day'")"

# A subscriber without a secret adopts the publisher's, so that provider keys stay the same after a switchover.
run subscriber -c 'ALTER SUBSCRIPTION of_all DISABLE' -c 'ALTER SUBSCRIPTION of_all SET (slot_name = NONE)' -c 'DROP SUBSCRIPTION of_all' \
    -c 'TRUNCATE account, idempotency_record, accepted_message, idempotency_attempt_history, operation_contract, idempotency_provider_secret CASCADE'
run subscriber <<SQL
CREATE SUBSCRIPTION again CONNECTION 'host=$PGHOST port=$PGPORT user=$PGUSER dbname=publisher' PUBLICATION of_all
    WITH (create_slot = false, slot_name = 'to_subscriber');
SQL
arrives 'the copy is whole again' "SELECT count(*) > 0 AND bool_and(srsubstate = 'r') FROM pg_subscription_rel"
check 'with the publisher'\''s secret' "$(run publisher -c 'SELECT secret FROM idempotency_provider_secret')" "$(run subscriber -c 'SELECT secret FROM idempotency_provider_secret')"
run subscriber -c 'ALTER SUBSCRIPTION again DISABLE' -c 'ALTER SUBSCRIPTION again SET (slot_name = NONE)' -c 'DROP SUBSCRIPTION again'
run publisher -c "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active" >/dev/null || true
echo ok
