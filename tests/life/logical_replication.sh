#!/usr/bin/env bash
# A subscriber receives every change that calls make on the direct access path, also with colliding keys and rollbacks.
# Updating a published table without a replica identity fails, as it does in plain SQL. Replicated grants and contracts,
# from the initial copy or later, apply to the next call of an existing session.
. tests/harness/scenario.sh
. tests/harness/session.sh
. tests/harness/logical.sh
ACCOUNTS=10
BALANCE=1000000
DEBIT_BEFORE_SUBSCRIPTION=10
COLLIDING_KEYS=60

# Both databases are on one server. The publisher is created last, so it is the default.
for database in subscriber publisher; do
    new_database $database
    run -c 'CREATE EXTENSION idempotency' \
        -c "INSERT INTO account SELECT n, $BALANCE FROM generate_series(1, $ACCOUNTS) AS n"
done
# replicate NAME TABLES OPTION: creates the slot separately, because CREATE SUBSCRIPTION would hang on its own server.
replicate() {
    run -c "CREATE PUBLICATION $1 FOR TABLE $2" -c "SELECT FROM pg_create_logical_replication_slot('$1', 'pgoutput')"
    run -d subscriber -c "CREATE SUBSCRIPTION $1 CONNECTION 'host=$PGHOST port=$PGPORT user=$PGUSER dbname=publisher'
        PUBLICATION $1 WITH (create_slot = false, $3)"
}
wait_for_subscription() { # NAME
    local lsn
    lsn=$(run -c 'SELECT pg_current_wal_lsn()')
    wait_for t run -c "SELECT confirmed_flush_lsn >= '$lsn' FROM pg_replication_slots WHERE slot_name = '$1'"
}
# Prints the first rows that differ between the databases, once the subscriber has caught up.
differing_rows() {
    wait_for_subscription records
    for database in publisher subscriber; do
        sql -d $database -c "TABLE account; TABLE processed_message; TABLE idempotency_record; TABLE accepted_message;
            SELECT * FROM request_result WHERE request_key <> 'before'" | sort >"$WORK/$database"
    done
    comm -3 "$WORK/publisher" "$WORK/subscriber" | sed -n 1,20p
}

# One debit precedes the subscription, so the subscriber starts with its balance but without its record.
subscribe_to_records() {
    run -c "SELECT FROM debit_once(1, 'before', $DEBIT_BEFORE_SUBSCRIPTION)"
    run -d subscriber -c "UPDATE account SET balance = balance - $DEBIT_BEFORE_SUBSCRIPTION WHERE account_id = 1"
    replicate records 'account, request_result, processed_message, idempotency_record, accepted_message' \
        'copy_data = false'
}

check_each_kind_of_call() {
    sql >/dev/null <<'SQL'
SELECT debit_once(1, 'k', 100), consume_once('s', md5('k')::uuid, 2, 5, '{"a": 1}');
SELECT state FROM run_sql_once('s', 'test:v1', 'k', '{"n": 1}', 'SELECT 7');
SELECT verdict FROM accept_messages('s', '{m,n}', '{1,NULL}');
CREATE FUNCTION echo(text[], text[], jsonb[])
    RETURNS TABLE (ordinality bigint, response jsonb) LANGUAGE sql AS 'SELECT n, r FROM unnest($3) WITH ORDINALITY AS u (r, n)';
SELECT FROM debit_batch('{2,2,2}', '{a,b,refused}', '{1,2,1000000000}');
-- This batch meets a record only after it has inserted another, which it then rolls back.
SELECT FROM debit_batch('{2,2}', '{A,b}', '{1,2}');
SELECT FROM run_batch('{s,s}', 'test:v1', '{a,b}', '{1,2}', 'echo(text[], text[], jsonb[])');
SQL
    check 'a call on a published table uses direct access' direct \
        "$(run -c "SELECT FROM debit_once(1, 'k2', 1)" -c 'SELECT idempotency_last_table_access()')"
    check 'debits, messages, requests and batches are replicated' '' "$(differing_rows)"
}

check_rollbacks_and_a_large_message() {
    sql >/dev/null <<'SQL'
BEGIN;
SELECT debit_once(1, 'back', 100);
ROLLBACK;
BEGIN;
SELECT debit_once(1, 's1', 1);
SAVEPOINT s;
SELECT debit_once(1, 's2', 1), consume_once('s', md5('s2')::uuid, 2, 5);
SELECT state FROM run_sql_once('s', 'test:v1', 's2', '{"n": 1}', 'SELECT 7');
ROLLBACK TO s;
SELECT debit_once(1, 's3', 1), consume_once('s', md5('s3')::uuid, 2, 5, to_jsonb(repeat(md5('s3'), 100000)));
COMMIT;
SELECT debit_once(1, 's1', 1);
SQL
    check 'a large message is replicated, and rolled-back calls are not' '' "$(differing_rows)"
}

check_colliding_keys() {
    cat >"$WORK/calls" <<SQL
\\set account random(1, $ACCOUNTS)
\\set n random(1, $COLLIDING_KEYS)
SELECT debit_once(:account, 'load ' || :n, 1);
SELECT consume_once('load', md5(:n::text)::uuid, :n % $ACCOUNTS + 1, 2);
SELECT state FROM run_sql_once('load', 'test:v1', 'k' || :n, '1', 'SELECT 7');
SELECT accept_message('load', 'm-' || :n, '1');
SQL
    "$CLIENT_BIN/pgbench" -n -c 8 -j 2 -t 100 -f "$WORK/calls" >/dev/null
    check 'calls with colliding keys are replicated' '' "$(differing_rows)"
    check "the subscriber's balances plus debits minus credits equal its initial total" \
        $((ACCOUNTS * BALANCE - DEBIT_BEFORE_SUBSCRIPTION)) \
        "$(run -d subscriber -c "SELECT sum(balance) + (SELECT sum((request ->> 'amount')::bigint) FROM request_result)
            - (SELECT sum(amount) FROM processed_message) FROM account")"
}

check_replica_identities() {
    run -c 'ALTER TABLE account REPLICA IDENTITY FULL' -c "SELECT FROM debit_once(1, 'full', 1)"
    check 'a debit is replicated with REPLICA IDENTITY FULL' '' "$(differing_rows)"

    for access in auto spi; do
        debit="SET idempotency.table_access = $access; SELECT FROM debit_once(1, 'nothing $access', 1)"
        run -c 'ALTER TABLE account REPLICA IDENTITY NOTHING'
        check "$access: a debit is rejected without a replica identity" \
            'ERROR:  cannot update table "account" because it does not have a replica identity and publishes updates' \
            "$(fails run -c "$debit" | matching ERROR)"
        run -c 'ALTER TABLE account REPLICA IDENTITY DEFAULT'
        run -c "$debit"
    done
    check 'debits retried with a replica identity are replicated' '' "$(differing_rows)"
}

# Privileges are not replicated, so this grants on the subscriber too. It then deletes the grant rows there, so that
# they must arrive by replication.
create_grant_and_contract() {
    run -c 'CREATE ROLE app LOGIN' -c "SELECT FROM configure_operation('test:v1', '{\"max_key_bytes\": 5}')"
    for database in publisher subscriber; do
        run -d $database -c "SELECT FROM grant_idempotency('app', 'use', scopes => '{*}')"
    done
    run -d subscriber -c 'DELETE FROM idempotency_grant'
}

NO_PRIVILEGE='ERROR:  42501' KEY_TOO_LONG='ERROR:  22023'
# call_in_session KEY: makes a call in the scope 's', and prints its state or error.
call_in_session() { in_session "SELECT state FROM run_sql_once('s', 'test:v1', '$1', '1', 'SELECT 7')"; }
publish() { # STATEMENT
    sql -c "$1" >/dev/null
    wait_for_subscription settings
}

check_initial_copy_of_grant_and_contract() {
    check 'a call without a grant is rejected' "$NO_PRIVILEGE" "$(call_in_session k11)"
    replicate settings 'idempotency_grant, operation_contract' 'copy_data = true'
    # Waits until both tables are ready ('r').
    wait_for 2 run -d subscriber -c "SELECT count(*) FROM pg_subscription_rel AS r
        JOIN pg_subscription AS s ON s.oid = r.srsubid WHERE s.subname = 'settings' AND r.srsubstate = 'r'"
    check 'a grant from the initial copy allows a call' completed "$(call_in_session k12)"
    check 'a contract from the initial copy limits keys to 5 bytes' "$KEY_TOO_LONG" "$(call_in_session '7 bytes')"
}

check_altered_contract() {
    publish "SELECT configure_operation('test:v1', '{\"max_key_bytes\": 7}')"
    check 'an altered contract allows a longer key' completed "$(call_in_session '7 bytes')"
}

check_changed_grants() {
    publish "SELECT revoke_idempotency('app')"
    check 'a call is rejected after the grant is revoked' "$NO_PRIVILEGE" "$(call_in_session k13)"
    publish "SELECT grant_idempotency('app', 'use', scopes => '{s}')"
    check 'a new grant allows a call' completed "$(call_in_session k14)"
    publish "SELECT grant_idempotency('app', 'use', scopes => '{t}')"
    check 'a call is rejected after the grant moves to another scope' "$NO_PRIVILEGE" "$(call_in_session k15)"
    publish "SELECT grant_idempotency('app', 'use', scopes => '{s}')"
    check 'a call succeeds after the grant returns to its scope' completed "$(call_in_session k16)"
}

check_dropped_and_new_contract() {
    publish "SELECT drop_operation('test:v1')"
    check 'a dropped contract no longer limits keys' completed "$(call_in_session 'first long key')"
    publish "SELECT configure_operation('test:v1', '{\"max_key_bytes\": 5}')"
    check 'a new contract limits keys' "$KEY_TOO_LONG" "$(call_in_session 'second long key')"
}

check_truncated_contracts_and_grants() {
    publish 'TRUNCATE operation_contract'
    check 'a long key is accepted after the contracts are truncated' completed "$(call_in_session 'second long key')"
    publish 'TRUNCATE idempotency_grant'
    check 'a call is rejected after the grants are truncated' "$NO_PRIVILEGE" "$(call_in_session k17)"
}

subscribe_to_records
check_each_kind_of_call
check_rollbacks_and_a_large_message
check_colliding_keys
check_replica_identities

create_grant_and_contract
# One session stays open on the subscriber. It continues after errors, which the checks compare.
open_session -U app -d subscriber -v ON_ERROR_STOP=0 -v VERBOSITY=sqlstate
check_initial_copy_of_grant_and_contract
check_altered_contract
check_changed_grants
check_dropped_and_new_contract
check_truncated_contracts_and_grants
close_session
