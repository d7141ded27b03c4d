#!/usr/bin/env bash
# A subscriber receives every change that calls make on the direct access path, also with colliding keys and rollbacks.
# Updating a published table without a replica identity fails, as it does in plain SQL. Replicated grants and contracts,
# from the initial copy or later, apply to the next call of an existing session.
set -euo pipefail
# shellcheck source=tests/harness/logical.sh
. "$(dirname "${BASH_SOURCE[0]}")/../harness/logical.sh"
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
for name in publisher subscriber; do
    "$PSQL" -X -q -d postgres -c "CREATE DATABASE $name TEMPLATE template0"
    run "$name" -c 'CREATE EXTENSION idempotency'
done
# Creates the slot separately, because CREATE SUBSCRIPTION would hang creating it on its own server.
run publisher >/dev/null <<'SQL'
INSERT INTO account SELECT n, 1000000 FROM generate_series(1, 10) AS n;
SELECT debit_once(1, 'before', 10);
CREATE PUBLICATION all_of_it FOR TABLE account, request_result, processed_message, idempotency_record, accepted_message;
SELECT pg_create_logical_replication_slot('to_subscriber', 'pgoutput');
SQL
run subscriber >/dev/null <<SQL
INSERT INTO account SELECT n, 1000000 FROM generate_series(1, 10) AS n;
UPDATE account SET balance = balance - 10 WHERE account_id = 1;
CREATE SUBSCRIPTION of_it CONNECTION 'host=$PGHOST port=$PGPORT user=$PGUSER dbname=publisher' PUBLICATION all_of_it
    WITH (create_slot = false, slot_name = 'to_subscriber', copy_data = false);
SQL
everything="SELECT 'account', account_id::text, balance::text, NULL, NULL FROM account
    UNION ALL SELECT 'debit', account_id || request_key, request::text, response::text, created_at::text FROM request_result WHERE request_key <> 'before'
    UNION ALL SELECT 'message', subscriber || message_id, account_id || ' ' || amount, message::text, processed_at::text FROM processed_message
    UNION ALL SELECT 'record', scope || request_key, request::text, response || state, concat(created_at, completed_at) FROM idempotency_record
    UNION ALL SELECT 'accepted', subscriber || message_id, message::text, comparison::text, accepted_at::text FROM accepted_message ORDER BY 1, 2"
caught_up() { # [SLOT]
    local until slot=${1:-to_subscriber}
    until=$(run publisher -c 'SELECT pg_current_wal_lsn()')
    wait_for t run publisher -c "SELECT confirmed_flush_lsn >= '$until' FROM pg_replication_slots WHERE slot_name = '$slot'"
}
equal() { # DESCRIPTION: checks that the subscriber has the same rows as the publisher.
    caught_up
    run publisher -c "$everything" >"$WORK/publisher"
    run subscriber -c "$everything" >"$WORK/subscriber"
    if ! cmp -s "$WORK/publisher" "$WORK/subscriber"; then
        printf 'FAILED: %s\n' "$1"
        diff "$WORK/publisher" "$WORK/subscriber" | head -n 20
        exit 1
    fi
    printf -- '- %s (%s rows)\n' "$1" "$(wc -l <"$WORK/publisher")"
}

run publisher >/dev/null <<'SQL'
SELECT debit_once(1, 'k', 100), consume_once('s', md5('k')::uuid, 2, 5, '{"a": 1}');
SELECT state FROM run_sql_once('s', 'test:v1', 'k', '{"n": 1}', 'SELECT 7');
SELECT verdict FROM accept_messages('s', '{m,n}', '{1,NULL}');
SQL
check 'the calls are made directly' 'direct' "$(run publisher -c 'DO $$ BEGIN PERFORM debit_once(1, '\''k2'\'', 1); END $$' -c 'SELECT idempotency_last_table_access()')"
equal 'a debit, messages and a record arrive'
run publisher >/dev/null <<'SQL'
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
equal 'what is rolled back does not, and a large message does'
# Concurrent sessions send colliding keys.
cat >"$WORK/calls" <<'SQL'
\set account random(1, 10)
\set n random(1, 60)
SELECT debit_once(:account, 'load ' || :n, 1);
SELECT consume_once('load', md5(:n::text)::uuid, :n % 10 + 1, 2);
SELECT state FROM run_sql_once('load', 'test:v1', 'k' || :n, '1', 'SELECT 7');
SELECT accept_message('load', 'm-' || :n, '1');
SQL
"${CLIENT_BIN:-$BIN}/pgbench" -n -c 8 -j 2 -t 100 -f "$WORK/calls" publisher >"$WORK/pgbench" 2>&1 || { cat "$WORK/pgbench"; exit 1; }
equal 'so does everything under colliding keys'
check 'and nothing twice' 't' "$(run subscriber -c "SELECT (SELECT sum(balance) FROM account) = 10000000 - 10
    - (SELECT sum((request ->> 'amount')::bigint) FROM request_result) + (SELECT sum(amount) FROM processed_message)")"
run publisher -c 'ALTER TABLE account REPLICA IDENTITY FULL' -c "SELECT debit_once(1, 'full', 1)" >/dev/null
equal 'with the whole row as identity'
# A table that publishes updates but has no replica identity.
for access in auto spi; do
    run publisher -c 'ALTER TABLE account REPLICA IDENTITY NOTHING'
    check "without an identity, $access: refused" 'ERROR:  cannot update table "account" because it does not have a replica identity and publishes updates' \
        "$(run publisher -c "SET idempotency.table_access = '$access'" -c "SELECT debit_once(1, 'nothing $access', 1)" | grep ERROR || true)"
    run publisher -c 'ALTER TABLE account REPLICA IDENTITY DEFAULT'
    run publisher -c "SET idempotency.table_access = '$access'" -c "SELECT debit_once(1, 'nothing $access', 1)" >/dev/null
done
equal 'with one again, the same calls arrive'

# Grants and contracts. Privileges are not replicated, so grant on the subscriber too, and then delete its grant rows so
# that they must arrive by replication.
run postgres -c 'CREATE ROLE idempotency_test_app LOGIN'
for name in publisher subscriber; do
    run "$name" -c "SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}')" >/dev/null
done
run subscriber -c 'DELETE FROM idempotency_grant'
run publisher >/dev/null <<'SQL'
SELECT define_operation('test:v1', max_key_bytes => 5);
CREATE PUBLICATION trust FOR TABLE idempotency_grant, operation_contract;
SELECT pg_create_logical_replication_slot('of_trust', 'pgoutput');
SQL
coproc LIVE { PGUSER=idempotency_test_app "$PSQL" -X -q -A -t -v VERBOSITY=sqlstate -d subscriber 2>&1; }
ask() { # STATEMENT: runs it in the open session, and prints the result.
    local line
    printf '%s\n\\echo .\n' "$1" >&"${LIVE[1]}"
    while IFS= read -r -t 60 line <&"${LIVE[0]}" && [ "$line" != . ]; do printf '%s\n' "$line"; done
}
n=0
live() { # DESCRIPTION EXPECTED [KEY]: checks a first call in the open session, by default with a new three-byte key.
    n=$((n + 1))
    check "$1" "$2" "$(ask "SELECT state FROM run_sql_once('s', 'test:v1', '${3:-k$((10 + n))}', '1', 'SELECT 7');")"
}
change() { # STATEMENT: runs it on the publisher, and waits until the subscriber has applied it.
    run publisher -c "$1" >/dev/null
    caught_up of_trust
}
live 'a session without a grant' 'ERROR:  42501'
run subscriber <<SQL
CREATE SUBSCRIPTION of_trust CONNECTION 'host=$PGHOST port=$PGPORT user=$PGUSER dbname=publisher' PUBLICATION trust
    WITH (create_slot = false, slot_name = 'of_trust');
SQL
wait_for 2 run subscriber -c "SELECT count(*) FROM pg_subscription_rel AS r JOIN pg_subscription AS s ON s.oid = r.srsubid
    WHERE s.subname = 'of_trust' AND r.srsubstate = 'r'"
live 'a grant that is copied at first is noticed' completed
live 'and a contract' 'ERROR:  22023' toolong
change "SELECT alter_operation('test:v1', max_key_bytes => 7)"
live 'a contract that is changed later' completed toolong
change "SELECT revoke_idempotency('idempotency_test_app')"
live 'a grant that is taken back' 'ERROR:  42501'
change "SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{s}')"
live 'a grant that is given again' completed
change "SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{t}')"
live 'for another scope' 'ERROR:  42501'
change "SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{s}')"
live 'and for this one' completed
change "SELECT drop_operation('test:v1')"
live 'a contract that is dropped' completed 'longer than that'
change "SELECT define_operation('test:v1', max_key_bytes => 5)"
live 'and defined' 'ERROR:  22023' 'longer than this'
change 'TRUNCATE operation_contract'
live 'contracts that are truncated' completed 'longer than this'
change 'TRUNCATE idempotency_grant'
live 'grants that are truncated' 'ERROR:  42501'
# shellcheck disable=SC2153
live_pid=$LIVE_PID # Saved because bash unsets LIVE_PID when the session exits.
eval "exec ${LIVE[1]}>&-"
wait "$live_pid" 2>/dev/null || true

for name in of_it of_trust; do
    run subscriber -c "ALTER SUBSCRIPTION $name DISABLE" -c "ALTER SUBSCRIPTION $name SET (slot_name = NONE)" -c "DROP SUBSCRIPTION $name"
done
run publisher -c "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active" >/dev/null || true
echo ok
