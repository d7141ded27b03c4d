#!/usr/bin/env bash
# wait_timeout bounds only the wait for a key, and batches, attempts and updates handle a lost race.
# A prepared transaction stands for another session that holds the conflicting locks.
# SQLSTATE 55P03 is lock_not_available.
. tests/hosted/lib/checks.sh
install_edition sql
PGOPTIONS+=' -c statement_timeout=60s'

run <<'SQL'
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
SQL
# error_of WAIT_TIMEOUT LOCK_TIMEOUT CALL: prints the error's constraint name, or else its SQLSTATE, or 'none'.
error_of() { run -c "SET idempotency.wait_timeout = '$1'; SET lock_timeout = '$2'" -c "SELECT error_of(\$\$$3\$\$)"; }
# blocked_by NAME COMMAND...: starts COMMAND, and commits the prepared transaction NAME once COMMAND waits for it.
blocked_by() {
    "${@:2}" &
    await_lock
    commit_prepared "$1"
    wait
}

# Another transaction holds one key of each kind, and has locked account 2.
prepare_transaction keys "SELECT FROM debit_once(1, 'k', 1), accept_message('s', 'm');
    SELECT FROM accept_position('s', 't', 1), run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 1');
    SELECT FROM account WHERE account_id = 2 FOR UPDATE"
# 2.5 milliseconds end before this lock_timeout, but 2.5 seconds would not.
UNITLESS_WAIT=2.5 LOCK_TIMEOUT=2s
for call in "debit_once(1, 'k', 1)" "accept_message('s', 'm')" "accept_messages('s', '{m}')" \
    "accept_position('s', 't', 1)" "reserve_request('s', 'a:v1', 'k', '1')"; do
    check "a wait_timeout without a unit is in milliseconds: $call" idempotency_in_progress \
        "$(error_of "$UNITLESS_WAIT" "$LOCK_TIMEOUT" "$call")"
    check "a shorter lock_timeout applies: $call" 55P03 "$(error_of 1h 10ms "$call")"
done
check 'a locked account is not a key in progress' 55P03 "$(error_of 0 20ms "debit_once(2, 'k', 1)")"
error_of 0 0 "debit_once(2, 'k', 1)" >"$WORK/debit" &
await_lock
run -c "ROLLBACK PREPARED 'keys'"
wait
check 'a debit waits for its account despite a wait_timeout of 0' none "$(<"$WORK/debit")"

# The batch finds that a exists, loses the race to insert b, and waits for c. During that wait, a and b are deleted.
run -c "SELECT accept_message('s', 'a')"
prepare_transaction b "SELECT accept_message('s', 'b')"
prepare_transaction c "SELECT accept_message('s', 'c')"
results -c "SELECT verdict FROM accept_messages('s', '{a,b,c}')" >"$WORK/batch" &
await_lock
commit_prepared b
await_lock
run -c 'DELETE FROM accepted_message'
commit_prepared c
wait
check 'messages that are deleted during a batch are accepted again' 'accepted accepted duplicate' "$(<"$WORK/batch")"

BEGIN_ATTEMPT="SELECT state, attempt FROM begin_attempt('s', 'b:v1', 'k', '1', token => md5('a')::uuid)"
prepare_transaction attempt "$BEGIN_ATTEMPT"
check 'concurrent calls with one token get the same attempt' 'state=acquired attempt=1' \
    "$(blocked_by attempt named run -c "$BEGIN_ATTEMPT")"

prepare_transaction granting "SELECT grant_idempotency('app', 'use', '{*}')"
check 'an update waits for a concurrent grant' '' "$(blocked_by granting install)"

run -c BEGIN -f "$INSTALLER" -c "PREPARE TRANSACTION 'updating'"
check 'a grant waits for a concurrent update' '' "$(blocked_by updating grant operator use)"

# A transaction tries to abandon an unresolved attempt, and stays open.
TOKEN="md5('b')::uuid"
for state in expired unknown; do
    run -c "SELECT FROM begin_attempt('s', 'c:v1', '$state', '1', '1 microsecond', $TOKEN)"
    if [ $state = unknown ]; then run -c "SELECT FROM mark_attempt_unknown('s', 'c:v1', '$state', $TOKEN)"; fi
    check "an $state attempt cannot be abandoned" unknown \
        "$(prepare_transaction abandon "SELECT state FROM abandon_request('s', 'c:v1', '$state')")"
    check "the $state attempt can be completed without a wait" none \
        "$(error_of 1h 10ms "complete_attempt('s', 'c:v1', '$state', $TOKEN, '1')")"
    run -c "ROLLBACK PREPARED 'abandon'"
done

# After a lock timeout, idempotency_next_bound() reads the error context. It fails if the call was waiting for the key,
# and otherwise doubles the timeout, here of 1 ms. These contexts imitate other server versions and languages.
next_bound() {
    run "${@:2}" -c "SELECT idempotency_next_bound(1, '2000-01-01', E'$1\nSQL statement \"INSERT INTO request_result
        ON CONFLICT ON CONSTRAINT request_result_pkey\"', 'request_result')"
}
WAITING='waiting for ShareLock on transaction 7\nwhile'
check 'a wait for the key is recognized on any line' 55P03 \
    "$(sqlstate_of next_bound "$WAITING inserting index tuple (0,2) in relation \"request_result\"")"
check 'a wait for the key is recognized in any language' 55P03 \
    "$(sqlstate_of next_bound 'enregistrement (0, 2) dans la relation request_result')"
check 'a wait for an account doubles the timeout' 2 "$(next_bound "$WAITING locking tuple (0,2) in relation \"account\"")"
