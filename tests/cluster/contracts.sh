#!/usr/bin/env bash
# A contract applies on every node, including in sessions that have cached its previous version.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
n=0
# stored NODE CHANGE: makes a session on NODE cache the contract, and applies CHANGE from another session. Then makes a
# new call in the first session, and prints the card field of its stored request.
stored() {
    on "$1" <<SQL
SELECT run_sql_once('s', 'pay:v1', 'before $n', '{}', 'SELECT 1') \\g /dev/null
\\! "$PSQL" -Xq -h ${NODES[(n + n / 4) % 4]}/socket -U keeper -d spread -o /dev/null -c "SELECT $2"
SELECT run_sql_once('s', 'pay:v1', 'after $n', '{"card": 4242}', 'SELECT 1') \\g /dev/null
SELECT request -> 'card' FROM idempotency_record WHERE request_key = 'after $n';
SQL
}
changes() {
    n=$((n + 1))
    check "${3%%(*}" "$2" "$(stored "$1" "$3")"
}
for node in "${NODES[@]}"; do
    changes "$node" '"[redacted]"' "define_operation('pay:v1', keep_request => 'redacted', redacted_request_paths => '{/card}')"
    changes "$node" 4242 "alter_operation('pay:v1', redacted_request_paths => '{/pin}')"
    changes "$node" '"[redacted]"' "configure_operation('pay:v1', jsonb_build_object('redacted_request_paths', ARRAY['/card']))"
    changes "$node" 4242 "drop_operation('pay:v1')"
done
owner_calls() { PGUSER=keeper state_of "${NODES[0]}" "SELECT $1"; }
check 'a definition can be repeated' 8 "$(owner_calls "count(define_operation('pay:v1', lease => '1 hour') IS NULL) FROM generate_series(1, 8)")"
check '  but not with other settings' 42710 "$(owner_calls "define_operation('pay:v1', lease => '2 hours')")"
check 'an invalid setting is rejected' 22023 "$(owner_calls "alter_operation('pay:v1', max_key_bytes => 0)")"
check '  as is an undefined operation' '42704 42704' "$(owner_calls "alter_operation('none:v1')") $(owner_calls "drop_operation('none:v1')")"
echo ok
