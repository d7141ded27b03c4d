#!/usr/bin/env bash
# No write is lost when a call waits for a shard move on a worker that is neither its source nor its target.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
PGOPTIONS='-c citus.shard_count=3' distribute
ledger
export PGUSER=keeper
message=00000000-0000-0000-0000-000000000001
token="md5('')::uuid"
setup <<SQL
SELECT define_operation('old:v1', retention => '1 day', tombstone_retention => '1 day'),
       define_operation('call:v1', repeatable => true);
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
VALUES ('s', 'old:v1', 'expired', 'completed', '1', '1', now() - interval '1 year');
SELECT begin_attempt('s', 'call:v1', 'owned', '1', '1 hour', $token), begin_attempt('s', 'call:v1', 'stale', '1', '1 ms');
SQL

# choose TABLE VALUE: sets TARGET and BYSTANDER to the two workers that do not store the value.
choose() {
    { read -r TARGET && read -r BYSTANDER; } < <(other_workers "$(worker_of "$1" "$2")")
    PGUSER=postgres setup -c 'CALL citus_cleanup_orphaned_resources()'
}
# during_move TABLE VALUE STATEMENTS [NODE]: runs the statements while a shard move blocks writes, and commits the move
# once they are waiting for it. They are sent to NODE, by default the bystander.
during_move() {
    local pid
    choose "$1" "$2"
    PGUSER=postgres hold "$(move "$1" "$2" "$TARGET" "${MODE:-block_writes}")"
    on "${4:-$BYSTANDER}" -c "$3" >"$WORK/call" &
    pid=$!
    await "$BYSTANDER" "SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    release COMMIT
    check "the shard has moved during: $3" "$TARGET" "$(worker_of "$1" "$2")"
    wait "$pid" || check '  which succeeds' '' "$(cat "$WORK/call")"
}
# stores SCOPE OPERATION KEY STATE: checks the state of the key's record.
stores() { check "  and the key is $4" "$4" "$(run -c "SELECT state FROM find_request('$1', '$2', '$3')")"; }

for MODE in force_logical block_writes; do
    during_move account 1 "BEGIN; SELECT debit_once(1, '$MODE', 100); COMMIT"
    stores 1 debit:v1 $MODE completed
done
# The coordinator delegates this call to the account's worker, which is the bystander of the message's move.
choose processed_message $message
account=$(run -c "SELECT min(n) FROM generate_series(2, 80) AS n JOIN pg_dist_shard_placement
    ON shardid = get_shard_id_for_distribution_column('account', n) WHERE nodename = '$BYSTANDER/socket'")
during_move processed_message $message "SELECT consume_once('s', '$message', $account, 100)" "${NODES[0]}"
stores s consume:v1 $message completed
during_move idempotency_record s "BEGIN; SELECT run_once('s', 'op:v1', 'k', '[\"s\", \"k\"]', 'effect(jsonb)'); COMMIT"
stores s op:v1 k completed

during_move idempotency_record s "SELECT purge_idempotency_batch(10)"
stores s old:v1 expired ''
ledger_holds 'after these moves'

during_move idempotency_record s \
    "BEGIN; SELECT find_request('s', 'op:v1', 'r'), reserve_request('s', 'op:v1', 'r', '1'), complete_request('1'); COMMIT"
stores s op:v1 r completed
during_move idempotency_record s "BEGIN; SELECT abandon_request('s', 'op:v1', 'a'); COMMIT"
stores s op:v1 a abandoned
during_move idempotency_record s "BEGIN; SELECT begin_attempt('s', 'call:v1', 'new', '1', '1 hour'); COMMIT"
stores s call:v1 new in_progress
during_move idempotency_record s "BEGIN; SELECT complete_attempt('s', 'call:v1', 'owned', $token, '1'); COMMIT"
stores s call:v1 owned completed
during_move idempotency_record s "BEGIN; SELECT claim_stale_attempts(1, lease => '1 hour'); COMMIT"
check '  and the claim is stored' 2 "$(run -c "SELECT attempt FROM find_attempt('s', 'call:v1', 'stale')")"
during_move idempotency_record s \
    "BEGIN; SELECT import_requests('op:v1', \$\$VALUES ('s', 'i', '1', '1', 200, now())\$\$); COMMIT"
stores s op:v1 i completed
during_move idempotency_record s "BEGIN; SELECT forget_request('s', 'op:v1', 'i'); COMMIT"
stores s op:v1 i gone
for call in "accept_message('s', 'm1')" "accept_messages('s', '{m2}')" \
    "consume_batch('s', '{m3}', ARRAY['[\"b\", \"m3\"]']::jsonb[], 'effect(jsonb)')" \
    "import_messages('s', \$\$VALUES ('m4', now())\$\$)"; do
    during_move accepted_message s "BEGIN; SELECT $call; COMMIT"
    stores s accept:v1 "$(grep -o 'm[1-4]' <<<"$call" | head -n 1)" completed
done
during_move accepted_position s "BEGIN; SELECT accept_position('s', 'log', 7); COMMIT"
check '  and the position is stored' 7 "$(run -c "SELECT find_position('s', 'log')")"

# These reads take no lock, so the move does not wait for the transaction.
for read in 'SELECT balance FROM account WHERE account_id = 1' \
    "SAVEPOINT s; SELECT debit_once(1, 'undone', 1); ROLLBACK TO s"; do
    choose account 1
    hold "$read" "$BYSTANDER"
    PGUSER=postgres setup -c "$(move account 1 "$TARGET" block_writes)"
    release "SELECT debit_once(1, 'late', 1); COMMIT"
    check "a call fails if the shard has moved since: $read" 40001 "$RELEASED"
done
check '  and its retry succeeds' '{"balance": 999799}' "$(on "$BYSTANDER" -c BEGIN -c "SELECT debit_once(1, 'late', 1)" -c COMMIT)"

choose account 1
PGUSER=postgres hold "$(move account 1 "$TARGET" block_writes)"
export PGOPTIONS='-c statement_timeout=60s'
replay="SELECT replayed FROM debit_request(1, 'late', 1)"
check 'while a move blocks writes, replays work in a read-only transaction' t "$(on "$BYSTANDER" -c 'BEGIN READ ONLY' -c "$replay")"
check '  through the coordinator' 't t' "$(run -c "$replay" -c BEGIN -c "$replay" | xargs)"
check_match '  and explain_request does not wait' ^Completed "$(on "$BYSTANDER" -c "SELECT explain_request('1', 'debit:v1', 'late')")"
release
echo ok
