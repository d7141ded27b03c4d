#!/usr/bin/env bash
# Every node sees the same attempt, with the same owner, fencing token, history and provider key.
. tests/cluster/nodes.sh
create_cluster
distribute_tables
PGUSER=keeper setup -c "SELECT configure_operation('charge:v1', '{\"repeatable\": true}')"

# call NODE_INDEX FUNCTION KEY [ARGUMENTS [COLUMNS]]: calls FUNCTION for a key of OPERATION, and prints COLUMNS (default:
# state). Node 0 is the coordinator.
OPERATION=charge:v1
call() { on "${NODES[$1]}" -c "SELECT ${5:-state} FROM $2('shop', '$OPERATION', '$3'${4:+, $4})"; }
# begin NODE_INDEX KEY TOKEN [COLUMNS]
begin() { call "$1" begin_attempt "$2" "'1', token => $3" "${4:-}"; }
# The fencing tokens of two owners.
first="'00000000-0000-0000-0000-000000000001'"
second="'00000000-0000-0000-0000-000000000002'"

# The key 'a' passes from the first owner to the second, through different nodes.
check 'a worker begins an attempt' acquired "$(begin 1 a "$first")"
check_match 'all 4 nodes have the same secret' '^4 [0-9a-f-]+$' \
    "$(on_every_node -c 'SELECT secret FROM idempotency_provider_secret' | tally)"
check 'another caller finds the attempt in progress' in_progress "$(call 0 begin_attempt a "'1'")"
check 'a different request is rejected' idempotency_request_mismatch "$(reason_of call 2 begin_attempt a "'2'")"
check 'the owner renews the lease' acquired "$(call 2 renew_attempt a "$first")"
check 'the owner saves a checkpoint' acquired "$(call 0 checkpoint_attempt a "$first, 'asked'")"
provider_key=$(call 2 find_attempt a '' provider_key)
check 'the owner releases the key for a retry' released "$(call 1 retry_attempt a "$first")"
check 'another node rejects the used token' idempotency_stale_attempt "$(reason_of begin 2 a "$first")"
check 'attempt 2 inherits the checkpoint and the provider key' "acquired|2|asked|$provider_key" \
    "$(begin 0 a "$second" 'state, attempt, recovery_point, provider_key')"
check 'the first owner is fenced' idempotency_stale_attempt "$(reason_of call 1 complete_attempt a "$first, '7'")"
check 'the second owner completes the attempt' completed "$(call 2 complete_attempt a "$second, '8'")"
check 'a retry replays the response 8' 'completed|t|8' "$(call 1 begin_attempt a "'1'" 'state, replayed, response')"

# From here on, calls are delegated. Each key is named after the way its attempt ends.
distribute
for key in refused released unknown; do begin 0 $key "$first"; done
check 'a worker stores a refusal' refused "$(call 1 refuse_attempt refused "$first, '0'")"
check 'a worker releases an attempt' released "$(call 1 release_attempt released "$first")"
check 'a released key can be abandoned' abandoned "$(call 2 abandon_request released)"
check 'a worker marks an outcome unknown' unknown "$(call 1 mark_attempt_unknown unknown "$first")"

call 0 begin_attempt expired "'1', lease => '1 ms'"
sleep 0.01
check 'unsettled attempts need attention' 'expired unknown' \
    "$(as_keeper -c 'SELECT request_key FROM idempotency_attention WHERE request_key IS NOT NULL ORDER BY 1' | xargs)"
check 'an unknown outcome is reconciled' completed "$(call 2 reconcile_attempt unknown "'completed', 'asked the provider', '9'")"

begin 0 failed "$first"
check 'nothing has acted before a first run' f "$(call 1 attempt_may_have_acted failed "$first" may_have_acted)"
check 'a failure releases the key' released "$(call 2 fail_attempt failed "$first")"
begin 1 failed "$second"
check 'the next run learns that the first may have acted' t "$(call 0 attempt_may_have_acted failed "$second" may_have_acted)"
check 'a delegated failure releases the key' released "$(run -c "SELECT fail_attempt('shop', 'charge:v1', 'failed', $second)")"

# A recovery job runs as app, which has no privileges in the scope 'other shop'.
as_keeper -c "SELECT grant_idempotency('app', 'operate', '{shop}')"
setup -c "SELECT begin_attempt('other shop', 'other:v1', 'expired', '1', lease => '1 microsecond')"
list='SELECT request_key, request, provider_key IS NOT NULL FROM find_recoverable_attempts'
for node in "${NODES[@]}"; do
    check 'the job lists only its keys, with request and provider key' 'expired|1|t failed|1|t' \
        "$(PGUSER=app on "$node" -c "$list('charge:v1', '0')" -c "$list('other:v1', '0')" | xargs)"
done
expected=$(PGUSER=app run -c "SELECT expected_token FROM find_recoverable_attempts('charge:v1', '0', 1, 'shop', 'expired')")
check 'the job records a verdict' refused \
    "$(PGUSER=app call 1 reconcile_attempt failed "'refused', 'job', expected_token => '$expected'")"
setup -c "SELECT reconcile_attempt('other shop', 'other:v1', 'expired', 'refused', 'job')"

for key in expired new; do
    for n in $(seq 12); do call $((n % 3)) begin_attempt $key "'1', lease => '1 hour'" >"$WORK/$key.$n" & done
    wait
    check "one of 12 concurrent callers acquires the $key key" '1 acquired 11 in_progress' "$(cat "$WORK/$key".* | tally)"
done

# Of 20 stale attempts, an open transaction claims 5.
setup -c "SELECT begin_attempt('shop ' || n, 'charge:v1', 'stale', '1', lease => '1 ms') FROM generate_series(1, 20) AS n"
sleep 0.01
claim_sql() { echo "SELECT count(*) FROM claim_stale_attempts($1, lease => '1 hour') WHERE state = 'acquired'"; }
hold "$(claim_sql 5)"
check 'a second claim skips the locked attempts' 15 "$(on_worker -c "$(claim_sql 100)")"
release
check 'after a rollback, the skipped attempts can be claimed' 5 "$(run -c "$(claim_sql 100)")"

# Without reconciliation, a first run has no history until something other than its response happens to it.
PGUSER=keeper setup -c "SELECT configure_operation('mail:v1', '{\"retention\": \"1 day\", \"reconcile\": false}')"
events() { run -c "SELECT string_agg(event, ' ' ORDER BY happened_at) FROM idempotency_attempt_history WHERE request_key = '$1'"; }
OPERATION=mail:v1
for n in 0 1 2 3; do
    for key in "sent $n" "released $n"; do begin $n "$key" "$first"; done
    check "node $n completes a first run" completed "$(call $n complete_attempt "sent $n" "$first, '2'")"
    check 'first runs have no history' '' "$(events "sent $n")$(events "released $n")"
    check "node $n releases a first run" released "$(call $n release_attempt "released $n" "$first")"
    check 'a release also records the beginning' 'begun released' "$(events "released $n")"
    check 'the released token is rejected' idempotency_stale_attempt "$(reason_of begin $n "released $n" "$first")"
done

# At least one of these leases ends after the 12th of a month, so swapping day and month gives an invalid date.
for lease in '1 day' '15 days'; do
    check "DateStyle does not change a lease of $lease" t "$(run -c "SET DateStyle = 'SQL, DMY'" -c BEGIN \
        -c "SELECT begin_attempt('shop', 'charge:v1', 'dmy', '1', '$lease')" \
        -c "SELECT lease_until - '$lease'::interval BETWEEN now() AND clock_timestamp()
            FROM find_attempt('shop', 'charge:v1', 'dmy')" | tail -n 1)"
done

# A worker would read the offset +159 as 01:59, and reject +20.
for zone in FAR-159 FAR-20; do
    check "the time zone $zone does not change a lease" t "$(PGTZ=$zone run -c BEGIN \
        -c "SELECT begin_attempt('shop', 'charge:v1', 'far', '1', '1 day')" \
        -c "SELECT lease_until - '1 day'::interval BETWEEN now() AND clock_timestamp()
            FROM find_attempt('shop', 'charge:v1', 'far')" | tail -n 1)"
done
