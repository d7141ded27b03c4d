#!/usr/bin/env bash
# Every node sees the same attempt, with the same owner, fencing token, history and provider key.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute_tables
PGUSER=keeper setup -c "SELECT define_operation('charge:v1', repeatable => true)"

# call NODE FUNCTION KEY [ARGUMENTS [COLUMNS]]: calls FUNCTION on the node with that index. Prints COLUMNS (default:
# state), or the error's reason code.
OPERATION=charge:v1
call() {
    (on "${NODES[$1]}" -c "SELECT ${5:-state} FROM $2('shop', '$OPERATION', '$3'${4:+, $4})" || true) |
        sed -nE '/^ERROR/,$ { s/.*Reason: ([a-z_]+).*/\1/p; d }; p'
}
first="'00000000-0000-0000-0000-000000000001'"
second="'00000000-0000-0000-0000-000000000002'"

check 'begun through a worker' acquired "$(call 1 begin_attempt a "'1', token => $first")"
check '  every node has the same secret' 4 "$(on_every_node -c 'SELECT secret FROM idempotency_provider_secret' | uniq -c | awk '{ print $1 }')"
check '  in progress for another' in_progress "$(call 0 begin_attempt a "'1'")"
check '  a mismatch' idempotency_request_mismatch "$(call 2 begin_attempt a "'2'")"
check '  renewed' acquired "$(call 2 renew_attempt a "$first")"
check '  a checkpoint' acquired "$(call 0 checkpoint_attempt a "$first, 'asked'")"
provider_key=$(call 2 find_attempt a '' provider_key)
check '  given back for a retry' released "$(call 1 retry_attempt a "$first")"
check '  its token is spent on other nodes too' idempotency_stale_attempt "$(call 2 begin_attempt a "'1', token => $first")"
check '  taken over' "acquired|2|asked|$provider_key" "$(call 0 begin_attempt a "'1', token => $second" 'state, attempt, recovery_point, provider_key')"
check '  the first owner is fenced' idempotency_stale_attempt "$(call 1 complete_attempt a "$first, '7'")"
check '  completed' completed "$(call 2 complete_attempt a "$second, '8'")"
check '  replayed' 'completed|t|8' "$(call 1 begin_attempt a "'1'" 'state, replayed, response')"

distribute
for key in refused released unknown; do call 0 begin_attempt $key "'1', token => $first" >/dev/null; done
check 'refused' refused "$(call 1 refuse_attempt refused "$first, '0'")"
check 'released' released "$(call 1 release_attempt released "$first")"
check '  and abandoned' abandoned "$(call 2 abandon_request released)"
check 'unknown' unknown "$(call 1 mark_attempt_unknown unknown "$first")"

call 0 begin_attempt expired "'1', lease => '1 ms'" >/dev/null
run -c 'SELECT pg_sleep(0.01)' >/dev/null
check 'unsettled attempts need attention' 'expired unknown' "$(as_keeper -c 'SELECT request_key FROM idempotency_attention WHERE request_key IS NOT NULL ORDER BY 1' | xargs)"
check '  reconciled' completed "$(call 2 reconcile_attempt unknown "'completed', 'asked the provider', '9'")"

call 0 begin_attempt failed "'1', token => $first" >/dev/null
check 'a first run follows none' f "$(call 1 attempt_may_have_acted failed "$first" may_have_acted)"
check '  and fails' released "$(call 2 fail_attempt failed "$first")"
call 1 begin_attempt failed "'1', token => $second" >/dev/null
check '  the next run is told' t "$(call 0 attempt_may_have_acted failed "$second" may_have_acted)"
check '  and fails in a delegated call' released "$(run -c "SELECT fail_attempt('shop', 'charge:v1', 'failed', $second)")"
as_keeper -c "SELECT grant_idempotency('app', 'operate', '{shop}')" >/dev/null
setup -c "SELECT begin_attempt('other shop', 'other:v1', 'expired', '1', lease => '1 microsecond')"
recoverable="SELECT request_key, request, provider_key IS NOT NULL FROM find_recoverable_attempts('charge:v1', '0')"
for node in "${NODES[@]}"; do
    check 'a job lists the keys of its scopes' 'expired|1|t failed|1|t' "$(PGUSER=app on "$node" -c "$recoverable" -c "${recoverable/charge/other}" | xargs)"
done
expected=$(PGUSER=app run -c "SELECT expected_token FROM find_recoverable_attempts('charge:v1', '0', 1, 'shop', 'expired')")
check '  and records a verdict' refused "$(PGUSER=app call 1 reconcile_attempt failed "'refused', 'job', expected_token => '$expected'")"
setup -c "SELECT reconcile_attempt('other shop', 'other:v1', 'expired', 'refused', 'job')"

for key in expired new; do
    for n in $(seq 12); do call $((n % 3)) begin_attempt $key "'1', lease => '1 hour'" >"$WORK/$key.$n" & done
    wait
    check "of twelve at once, one gets the attempt: $key" '1 acquired 11 in_progress' "$(sort "$WORK/$key".* | uniq -c | xargs)"
done

setup -c "SELECT begin_attempt('shop ' || n, 'charge:v1', 'stale', '1', lease => '1 ms') FROM generate_series(1, 20) AS n" -c 'SELECT pg_sleep(0.01)'
claim() { printf "SELECT count(*) FROM claim_stale_attempts(%s, lease => '1 hour') WHERE state = 'acquired'" "$1"; }
hold "$(claim 5)"
check 'a claim skips the attempts that another claim has locked' 15 "$(on "${WORKERS[0]}" -c "$(claim 100)")"
release
check '  and finds them after its rollback' 5 "$(run -c "$(claim 100)")"

# Without reconciliation, a first run has no history until something other than its response happens to it.
PGUSER=keeper setup -c "SELECT configure_operation('mail:v1', '{\"retention\": \"1 day\", \"reconcile\": false}')"
events() { run -c "SELECT string_agg(event, ' ' ORDER BY happened_at) FROM idempotency_attempt_history WHERE request_key = '$1'"; }
OPERATION=mail:v1
for n in 0 1 2 3; do
    for key in "sent $n" "released $n"; do call $n begin_attempt "$key" "'1', token => $first" >/dev/null; done
    check "a first run through node $n is completed" completed "$(call $n complete_attempt "sent $n" "$first, '2'")"
    check '  without a history' '' "$(events "sent $n")$(events "released $n")"
    check '  another is released' released "$(call $n release_attempt "released $n" "$first")"
    check '  which adds its beginning' 'begun released' "$(events "released $n")"
    check '  so its token is spent' idempotency_stale_attempt "$(call $n begin_attempt "released $n" "'1', token => $first")"
done

# At least one of these leases ends after the 12th of a month, so swapping day and month gives an invalid date.
for lease in '1 day' '15 days'; do
    check "DateStyle does not change a lease of $lease" t "$(run -c "SET DateStyle = 'SQL, DMY'" -c BEGIN \
        -c "SELECT begin_attempt('shop', 'charge:v1', 'dmy', '1', '$lease')" \
        -c "SELECT lease_until - '$lease'::interval BETWEEN now() AND clock_timestamp() FROM find_attempt('shop', 'charge:v1', 'dmy')" | tail -n 1)"
done
echo ok
