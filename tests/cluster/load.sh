# shellcheck shell=bash
# Background clients, which log each response in $WORK/responses.*, and run as long as $WORK/running exists.
# Call create_ledger first. start_client also needs a grant for the role app.

touch "$WORK/running" "$WORK/responses.0"
stop_clients() {
    rm -f "$WORK/running"
    wait
}
on_exit stop_clients
CLIENTS=0

# calls KEY NUMBER: prints the statements for one key. Depending on NUMBER, they run in transaction blocks or are
# delegated to workers.
calls() {
    local key="'$1'" account=$(($2 % 32 + 1)) scope="'s$(($2 % 16))'" begin='' commit=''
    if (($2 % 3 == 0)); then begin='BEGIN;' commit='COMMIT;'; fi
    cat <<SQL
SET idempotency.wait_timeout = $(($2 % 3 == 1 ? 100000 : -1));
$begin SELECT response FROM debit_request($account, $key, 3) \\gset
$commit \\echo debit|$1|:response
$begin SELECT consume_once('load', md5($key)::uuid, $account, 2) \\gset
$commit SELECT 'credit', md5($key)::uuid;
$begin SELECT response FROM run_once($scope, 'load:v1', $key, jsonb_build_array($scope, $key), 'effect(jsonb)') \\gset
$commit \\echo load:v1|$1|:response
$begin SELECT accept_message($scope, $key) \\gset
$commit \\echo accepted|$1
$begin SELECT state FROM begin_attempt($scope, 'call:v1', $key, '1', '1 hour', md5($key)::uuid) \\gset
$commit $begin SELECT response FROM complete_attempt($scope, 'call:v1', $key, md5($key)::uuid, '$2') \\gset
$commit \\echo call:v1|$1|:response
SQL
}
# start_client NODE PREFIX: starts a client that sends six keys per session, and retries them after an error.
# Clients with the same prefix send the same keys.
start_client() {
    CLIENTS=$((CLIENTS + 1))
    (
        n=0
        while [ -e "$WORK/running" ] && [ "$n" -lt 20000 ]; do
            for n in $(seq $((n + 1)) $((n + 6))); do calls "$2-$n" "$n"; done >"$WORK/calls.$CLIENTS"
            until PGUSER=app on "$1" -v VERBOSITY=verbose -f "$WORK/calls.$CLIENTS" >>"$WORK/responses.$CLIENTS"; do
                [ -e "$WORK/running" ] || break
            done
        done
    ) &
}

responses() { matching -hE '^(debit|credit|accepted|load:v1|call:v1)\|' "$WORK"/responses.* | sort -u; }
response_count() { responses | wc -l; }
# Prints yes, or else the clients' last lines, which wait_for reports if they stall.
has_responses() { if [ "$(response_count)" -ge "$1" ]; then echo yes; else tail -n 5 "$WORK"/responses.*; fi; }
# await_responses COUNT: waits until the clients have received that many more responses.
await_responses() { wait_for yes has_responses $(($(response_count) + $1)); }

# check_responses WHEN
check_responses() {
    run -c "SELECT 'debit', request_key, response FROM request_result" \
        -c "SELECT 'credit', message_id FROM processed_message" \
        -c "SELECT 'accepted', message_id FROM accepted_message" \
        -c 'SELECT operation, request_key, response FROM idempotency_record' | sort >"$WORK/stored"
    check "$1, all $(response_count) received responses are stored" '' "$(responses | comm -23 - "$WORK/stored")"
}
# stop_and_check_load WHEN
stop_and_check_load() {
    stop_clients
    check_ledger "$1"
    check_responses "$1"
    # A serialization failure, a deadlock, or Citus's error for a shard that is split while it plans a statement.
    local retryable='40001|40P01|could not find valid entry for shard'
    matching -hiE '(error|fatal): ' "$WORK"/responses.* >"$WORK/errors"
    check "all $(wc -l <"$WORK/errors") errors are retryable" '' "$(matching -vE "$retryable" "$WORK/errors")"
}
