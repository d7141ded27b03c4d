#!/usr/bin/env bash
# A publisher of all tables and its subscriber each purge, record their late transactions and create a provider secret.
# Replication must continue without conflicts, and each server must keep its local state.
. tests/harness/scenario.sh
. tests/harness/logical.sh
BALANCE=1000

# Two databases of one server act as the two servers. Commands without -d run on the subscriber.
new_database publisher
sql -v balance="$BALANCE" >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, :balance);
SELECT configure_operation('accept:v1', '{"retention": "1 day"}');
CREATE PUBLICATION of_all FOR ALL TABLES;
SELECT pg_create_logical_replication_slot('to_subscriber', 'pgoutput');
SQL
new_database subscriber
sql -c 'CREATE EXTENSION idempotency'

write_local_state() {
    local database=$1 key=$2
    sql -d "$database" >/dev/null <<SQL
-- The first attempt creates the provider secret.
SELECT begin_attempt('$database', 'call:v1', '$key', '{}');
-- A prepared transaction is recorded as late, because it may commit long after it wrote its records.
BEGIN;
SELECT accept_message('$database', 'late $key');
PREPARE TRANSACTION 'late';
COMMIT PREPARED 'late';
-- The purge of ten expired messages stores its progress.
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
SELECT '$database $key', n, now() - interval '2 days' FROM generate_series(1, 10) AS n;
CALL purge_idempotency(batch_size => 3);
SQL
}
SECRET='SELECT secret FROM idempotency_provider_secret'
subscriber_local_state() {
    run -c "$SECRET" -c 'TABLE idempotency_late_transaction ORDER BY seen_at' -c 'TABLE idempotency_purge_state ORDER BY relation'
}
subscriber_balance() { run -c 'SELECT balance FROM account'; }
subscribe_and_wait_for_copy() {
    sql -c "CREATE SUBSCRIPTION of_all CONNECTION 'host=$PGHOST port=$PGPORT user=$PGUSER dbname=publisher'
        PUBLICATION of_all WITH (create_slot = false, slot_name = 'to_subscriber')"
    # The state 'r' means ready.
    wait_for t run -c "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"
}

# Both servers have local state before replication starts.
check_both_servers_can_purge() {
    write_local_state publisher before
    write_local_state subscriber before
    state_before=$(subscriber_local_state)
    subscribe_and_wait_for_copy
    check 'the initial copy delivers the account' "$BALANCE" "$(subscriber_balance)"

    write_local_state publisher after
    sql -d publisher -c "SELECT debit_once(1, 'first', 1)" >/dev/null
    wait_for 1 run -c 'SELECT count(*) FROM request_result'
    check 'a debit is replicated after the publisher has purged' $((BALANCE - 1)) "$(subscriber_balance)"
    check "replication leaves the subscriber's local state unchanged" "$state_before" "$(subscriber_local_state)"

    write_local_state subscriber after
    sql -d publisher -c "SELECT debit_once(1, 'second', 1)" >/dev/null
    wait_for 2 run -c 'SELECT count(*) FROM request_result'
    check 'a debit is replicated after the subscriber has purged' $((BALANCE - 2)) "$(subscriber_balance)"
    check 'the subscriber has no expired message left' 0 \
        "$(run -c "SELECT count(*) FROM accepted_message WHERE accepted_at < now() - interval '1 day'")"
}

# The subscriber starts again with empty tables. It needs the publisher's secret, so that provider keys stay the same
# after a switchover.
check_empty_subscriber_adopts_the_secret() {
    sql <<'SQL'
ALTER SUBSCRIPTION of_all DISABLE;
ALTER SUBSCRIPTION of_all SET (slot_name = NONE);
DROP SUBSCRIPTION of_all;
TRUNCATE account, idempotency_record, accepted_message, idempotency_attempt_history, operation_contract,
    idempotency_provider_secret CASCADE;
SQL
    subscribe_and_wait_for_copy
    check 'the second copy delivers the account' $((BALANCE - 2)) "$(subscriber_balance)"
    check "a subscriber without a secret adopts the publisher's" \
        "$(run -d publisher -c "$SECRET")" "$(run -c "$SECRET")"
}

check_both_servers_can_purge
check_empty_subscriber_adopts_the_secret
