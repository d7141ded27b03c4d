#!/usr/bin/env bash
# Bounded waits, and races between batches, attempts and updates. Prepared transactions hold the conflicting locks.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

is 'it installs' "$(install)" ''
export PGOPTIONS='-c search_path=idempotency -c statement_timeout=60s'
as tenant <<'SQL'
INSERT INTO account VALUES (1, 1000), (2, 1000);
CREATE FUNCTION error_of(call text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    reason text;
BEGIN
    EXECUTE 'SELECT ' || call;
    RETURN 'none';
EXCEPTION WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
    RETURN COALESCE(NULLIF(reason, ''), SQLSTATE);
END $$;
BEGIN;
SELECT FROM debit_once(1, 'k', 1), accept_message('s', 'm'), accept_position('s', 't', 1), run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 1');
SELECT FROM account WHERE account_id = 2 FOR UPDATE;
PREPARE TRANSACTION 'holder';
SQL
# error_of WAIT_TIMEOUT LOCK_TIMEOUT CALL
error_of() { output tenant -c "SET idempotency.wait_timeout = '$1'; SET lock_timeout = '$2'" -c "SELECT error_of(\$\$$3\$\$)"; }

for call in "debit_once(1, 'k', 1)" "accept_message('s', 'm')" "accept_messages('s', '{m}')" "accept_position('s', 't', 1)" "reserve_request('s', 'a:v1', 'k', '1')"; do
    is "a bare number is milliseconds: $call" "$(error_of 2.5 2s "$call")" idempotency_in_progress
    is "a shorter lock_timeout applies: $call" "$(error_of 1h 10ms "$call")" 55P03
done
is 'a locked account is not a key in progress' "$(error_of 0 20ms "debit_once(2, 'k', 1)")" 55P03
error_of 0 0 "debit_once(2, 'k', 1)" >"$WORK/debit" &
await_lock
as tenant -c "ROLLBACK PREPARED 'holder'"
wait
is 'the debit waits for the account' "$(cat "$WORK/debit")" none

# The batch finds that a exists, loses the race to insert b, and waits for c. During that wait, a and b are deleted.
as tenant -c "SELECT accept_message('s', 'a')" -c "BEGIN; SELECT accept_message('s', 'b'); PREPARE TRANSACTION 'b'" \
    -c "BEGIN; SELECT accept_message('s', 'c'); PREPARE TRANSACTION 'c'"
output tenant -c "SELECT verdict FROM accept_messages('s', '{a,b,c}')" >"$WORK/batch" &
await_lock
as tenant -c "COMMIT PREPARED 'b'"
await_lock
as tenant -c 'DELETE FROM accepted_message' -c "COMMIT PREPARED 'c'"
wait
is 'messages that are deleted during a batch are accepted again' "$(cat "$WORK/batch")" 'accepted accepted duplicate'

BEGIN_ATTEMPT="SELECT state, attempt FROM begin_attempt('s', 'b:v1', 'k', '1', token => 'aaaaaaaa-0000-4000-8000-000000000000')"
as tenant -c "BEGIN; $BEGIN_ATTEMPT; PREPARE TRANSACTION 'attempt'"
output tenant -c "$BEGIN_ATTEMPT" >"$WORK/attempt" &
await_lock
as tenant -c "COMMIT PREPARED 'attempt'"
wait
is 'concurrent calls with one token get the same attempt' "$(cat "$WORK/attempt")" 'acquired|1'

as tenant -c BEGIN -c "SELECT grant_idempotency('app', 'use', '{*}')" -c "PREPARE TRANSACTION 'grant'"
install >"$WORK/update" &
await_lock
as tenant -c "COMMIT PREPARED 'grant'"
wait
is 'an update waits for a concurrent grant' "$(cat "$WORK/update")" ''

as tenant -c BEGIN -f "$FILE" -c "PREPARE TRANSACTION 'update'"
output tenant -c "SELECT grant_idempotency('operator', 'use', '{*}')" >"$WORK/grant" &
await_lock
as tenant -c "COMMIT PREPARED 'update'"
wait
is 'a grant waits for a concurrent update' "$(cat "$WORK/grant")" ''

TOKEN="'bbbbbbbb-0000-4000-8000-000000000000'"
for state in expired unknown; do
    as tenant -c "SELECT FROM begin_attempt('s', 'c:v1', '$state', '1', '1 microsecond', $TOKEN)"
    if [ $state = unknown ]; then as tenant -c "SELECT FROM mark_attempt_unknown('s', 'c:v1', '$state', $TOKEN)"; fi
    is "an attempt that is $state cannot be abandoned" \
        "$(output tenant -c BEGIN -c "SELECT state FROM abandon_request('s', 'c:v1', '$state')" -c "PREPARE TRANSACTION 'abandon'")" unknown
    is 'its owner completes it meanwhile' "$(error_of 1h 10ms "complete_attempt('s', 'c:v1', '$state', $TOKEN, '1')")" none
    as tenant -c "ROLLBACK PREPARED 'abandon'"
done

# Simulates the error context of a lock timeout, in the wording of other server versions and languages.
next_bound() {
    output tenant -c "SELECT idempotency_next_bound(1, '2000-01-01', E'$1\nSQL statement \"INSERT INTO request_result
        ON CONFLICT ON CONSTRAINT request_result_pkey\"', 'request_result')"
}
is 'a wait for the key is recognized on any line' \
    "$(next_bound 'waiting for ShareLock on transaction 7\nwhile inserting index tuple (0,2) in relation "request_result"')" 55P03
is 'and in any language' "$(next_bound 'enregistrement (0, 2) dans la relation request_result')" 55P03
is 'a wait for an account is not' "$(next_bound 'waiting for ShareLock on transaction 7\nwhile locking tuple (0,2) in relation "account"')" 2
