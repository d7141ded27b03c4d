# shellcheck shell=bash
# A mixed workload whose clients log each response and retry after errors. Call ledger and grant access to app first.

touch "$WORK/on" "$WORK/responses.0"
trap 'rm -f "$WORK/on"; wait || true; rm -rf "$WORK"' EXIT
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
# start_client NODE PREFIX: clients with the same prefix send the same keys.
start_client() {
    CLIENTS=$((CLIENTS + 1))
    (
        n=0
        while [ -e "$WORK/on" ] && [ "$n" -lt 20000 ]; do
            for n in $(seq $((n + 1)) $((n + 6))); do calls "$2-$n" "$n"; done >"$WORK/calls.$CLIENTS"
            until PGUSER=app on "$1" -v VERBOSITY=verbose -f "$WORK/calls.$CLIENTS" >>"$WORK/responses.$CLIENTS"; do
                [ -e "$WORK/on" ] || break
            done
        done
    ) &
}
responses() { cat "$WORK"/responses.* | grep -E '^(debit|credit|accepted|load:v1|call:v1)\|' | sort -u; }
await_progress() {
    local wanted=$(($(responses | wc -l) + 60))
    for _ in $(seq 600); do
        if [ "$(responses | wc -l)" -ge $wanted ]; then return; fi
        sleep 0.1
    done
    check 'clients make progress' '' "$(tail -n 5 "$WORK"/responses.*)"
}
# stop_and_check_load WHEN
stop_and_check_load() {
    rm "$WORK/on"
    wait
    ledger_holds "$1"
    check "each of $(responses | wc -l) responses is the stored one" '' "$(comm -23 <(responses) <(run \
        -c "SELECT 'debit', request_key, response FROM request_result" \
        -c "SELECT 'credit', message_id FROM processed_message" \
        -c "SELECT 'accepted', message_id FROM accepted_message" \
        -c 'SELECT operation, request_key, response FROM idempotency_record' | sort))"
    # Citus raises XX000 if a shard is split while it plans a statement.
    check "clients saw only retryable errors ($(cat "$WORK"/responses.* | grep -c 'ERROR: '))" '' \
        "$(cat "$WORK"/responses.* | grep -o 'ERROR: .*' | grep -vE '40001|40P01|could not find valid entry for shard' | sort -u)"
}
