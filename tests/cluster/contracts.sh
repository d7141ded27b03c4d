#!/usr/bin/env bash
# A contract applies on every node, including in sessions that have cached its previous version.
. tests/cluster/nodes.sh
create_cluster
distribute

# check_card_after CHANGE EXPECTED: a session on $node caches the contract, and another session applies CHANGE. The first
# session then sends a request with the card number 4242, which must be stored as EXPECTED.
step=0
check_card_after() {
    step=$((step + 1))
    # Over the 16 steps, each of the four changes is made on each of the four nodes.
    local changing_node=${NODES[(step + step / 4) % 4]}
    on "$node" >"$WORK/card" <<SQL
SELECT run_sql_once('s', 'pay:v1', 'before $step', '{}', 'SELECT 1') \\g /dev/null
\\! "$PSQL" -Xq -h $changing_node/socket -U keeper -o /dev/null -c "SELECT $1"
SELECT run_sql_once('s', 'pay:v1', 'after $step', '{"card": 4242}', 'SELECT 1') \\g /dev/null
SELECT request -> 'card' FROM idempotency_record WHERE request_key = 'after $step';
SQL
    check "the card is stored as $2 after $1" "$2" "$(cat "$WORK/card")"
}
# The statement passes through a second shell, so it has no double quotes.
redact() { echo "configure_operation('pay:v1', jsonb_build_object('keep_request', 'redacted', 'redacted_request_paths', ARRAY['$1']))"; }
for node in "${NODES[@]}"; do
    check_card_after "$(redact /card)" '"[redacted]"'
    check_card_after "$(redact /pin)" 4242
    check_card_after "$(redact /card)" '"[redacted]"'
    check_card_after "drop_operation('pay:v1')" 4242
done

error_of() { sqlstate_of as_keeper -c "SELECT $1"; }
check 'a definition can be repeated' 8 \
    "$(as_keeper -c "SELECT count(configure_operation('pay:v1', '{\"lease\": \"1 hour\"}') IS NULL) FROM generate_series(1, 8)")"
check 'an invalid setting is rejected' 22023 "$(error_of "configure_operation('pay:v1', '{\"max_key_bytes\": 0}')")"
check 'drop_operation rejects an undefined operation' 42704 "$(error_of "drop_operation('none:v1')")"
