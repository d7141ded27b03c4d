#!/usr/bin/env bash
# No write is lost when a call waits for a shard move on the bystander: the worker that is neither the move's source nor
# its destination. during_move, in nodes.sh, arranges that wait.
. tests/cluster/nodes.sh
create_cluster
PGOPTIONS='-c citus.shard_count=3' distribute
create_ledger
export PGUSER=keeper
message=00000000-0000-0000-0000-000000000001
token="md5('')::uuid"
setup <<SQL
SELECT configure_operation('old:v1', '{"retention": "1 day", "tombstone_retention": "1 day"}'),
       configure_operation('call:v1', '{"repeatable": true}');
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
VALUES ('s', 'old:v1', 'expired', 'completed', '1', '1', now() - interval '1 year');
SELECT begin_attempt('s', 'call:v1', 'owned', '1', '1 hour', $token), begin_attempt('s', 'call:v1', 'stale', '1', '1 ms');
SQL
# A transaction block keeps Citus from delegating the call.
in_block() { setup -c "BEGIN; SELECT $1; COMMIT"; }
while_records_move() { during_move idempotency_record s in_block "$1"; }

for mode in force_logical block_writes; do
    MOVE_MODE=$mode during_move account 1 in_block "debit_once(1, '$mode', 100)"
    check "a debit survives a move with $mode" completed "$(key_state 1 debit:v1 $mode)"
done

# The coordinator delegates this call to the account's worker, which is the bystander of the message's move.
plan_move processed_message $message
account=$(account_on "$BYSTANDER")
during_move processed_message $message on "$COORDINATOR" -c "SELECT consume_once('s', '$message', $account, 100)"
check 'the credit is stored' completed "$(key_state s consume:v1 $message)"

while_records_move "run_once('s', 'op:v1', 'k', '[\"s\", \"k\"]', 'effect(jsonb)')"
check 'the request is stored' completed "$(key_state s op:v1 k)"
during_move idempotency_record s setup -c 'SELECT purge_idempotency_batch(10)'
check 'the purged record stays deleted' '' "$(key_state s old:v1 expired)"
check_ledger 'after these moves'

# Without reconciliation, the purge reads unfinished attempts before it scans their table.
setup <<'SQL'
SELECT configure_operation('note:v1', '{"retention": "1 day", "reconcile": false}');
SELECT begin_attempt('s', 'note:v1', 'crashed', '1');
UPDATE idempotency_record SET lease_until = now() - interval '1 year' WHERE operation = 'note:v1';
SQL
check 'the crashed attempt has expired' expired "$(key_state s note:v1 crashed)"
during_move idempotency_record s setup -c 'CALL purge_idempotency()'
check 'the purged attempt stays deleted' '' "$(key_state s note:v1 crashed)"

while_records_move "find_request('s', 'op:v1', 'r'), reserve_request('s', 'op:v1', 'r', '1'), complete_request('1')"
check 'a reservation after a read is stored' completed "$(key_state s op:v1 r)"
while_records_move "abandon_request('s', 'op:v1', 'a')"
check 'the abandoned key is stored' abandoned "$(key_state s op:v1 a)"
while_records_move "begin_attempt('s', 'call:v1', 'new', '1', '1 hour')"
check 'the new attempt is stored' in_progress "$(key_state s call:v1 new)"
while_records_move "complete_attempt('s', 'call:v1', 'owned', $token, '1')"
check 'the completion is stored' completed "$(key_state s call:v1 owned)"
while_records_move "claim_stale_attempts(1, lease => '1 hour')"
check 'the claim is stored as attempt 2' 2 "$(run -c "SELECT attempt FROM find_attempt('s', 'call:v1', 'stale')")"
while_records_move "import_requests('op:v1', \$\$VALUES ('s', 'i', '1', '1', 200, now())\$\$)"
check 'the import is stored' completed "$(key_state s op:v1 i)"
while_records_move "forget_request('s', 'op:v1', 'i')"
check 'the erasure is stored' gone "$(key_state s op:v1 i)"

n=0
for call in "accept_message('s', 'm1')" "accept_messages('s', '{m2}')" \
    "consume_batch('s', '{m3}', ARRAY['[\"b\", \"m3\"]']::jsonb[], 'effect(jsonb)')" \
    "import_messages('s', \$\$VALUES ('m4', now())\$\$)"; do
    n=$((n + 1))
    during_move accepted_message s in_block "$call"
    check "message m$n is stored" completed "$(key_state s accept:v1 m$n)"
done
during_move accepted_position s in_block "accept_position('s', 'log', 7)"
check 'the position is stored' 7 "$(run -c "SELECT find_position('s', 'log')")"

# These reads take no lock, so the move does not wait for the transaction.
for read in 'SELECT balance FROM account WHERE account_id = 1' \
    "SAVEPOINT s; SELECT debit_once(1, 'undone', 1); ROLLBACK TO s"; do
    plan_move account 1
    hold "$read" "$BYSTANDER"
    PGUSER=postgres setup -c "$(move_sql account 1 "$DESTINATION")"
    check "a debit has a serialization failure if the shard has moved since: $read" 'ERROR:  40001' \
        "$(holder_errors "SELECT debit_once(1, 'late', 1); COMMIT")"
    release
done
check 'a retry of the failed debit succeeds' '{"balance": 999799}' \
    "$(on "$BYSTANDER" -c BEGIN -c "SELECT debit_once(1, 'late', 1)" -c COMMIT)"

# A move blocks writes and stays open. A read that waited for it would time out.
plan_move account 1
PGUSER=postgres hold "$(move_sql account 1 "$DESTINATION")"
export PGOPTIONS='-c statement_timeout=60s'
replay="SELECT replayed FROM debit_request(1, 'late', 1)"
check 'the bystander replays in a read-only transaction' t "$(on "$BYSTANDER" -c 'BEGIN READ ONLY' -c "$replay")"
check 'the coordinator replays outside and inside a transaction block' 'replayed=t replayed=t' \
    "$(named run -c "$replay" -c BEGIN -c "$replay")"
check_match 'explain_request does not wait' ^Completed "$(on "$BYSTANDER" -c "SELECT explain_request('1', 'debit:v1', 'late')")"
release
