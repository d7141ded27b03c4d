#!/usr/bin/env bash
# The set-up in docs/citus.md works, and the mistakes that it warns of have the results that it states.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
{ recommended 'Example: tables' && recommended 'Example: effect'; } | setup
setup -c 'GRANT SELECT, INSERT ON purchase, product TO app' -c 'INSERT INTO account VALUES (7, 1000)'
{ recommended 'Example: contract' && echo "SELECT grant_idempotency('app', 'use', '{*}');"; } | PGUSER=keeper setup
call=$(recommended 'Example: call')
check_match 'the call is delegated' 'Node: host' "$(PGUSER=app run -c "EXPLAIN $call")"
check '  runs once and is replayed on every node' 'f t t t' "$(PGUSER=app on_every_node -c "$call" | xargs)"
check '  and has one effect' '7|lamp' "$(run -c 'SELECT tenant_id, item FROM purchase')"

# as_app STATEMENTS
as_app() { PGUSER=app state_of "${NODES[0]}" "$1"; }
debit_and_insert() { as_app "SELECT debit_once(7, '$1', 1); INSERT INTO $1 (tenant_id) VALUES (7) RETURNING tenant_id"; }
setup <<'SQL'
CREATE TABLE by_default (tenant_id bigint);
SELECT create_distributed_table('by_default', 'tenant_id');
CREATE TABLE numbered (tenant_id bigint, id serial);
SELECT create_distributed_table('numbered', 'tenant_id', colocate_with => 'purchase');
GRANT ALL ON by_default, numbered, numbered_id_seq TO app;
CREATE FUNCTION buy_in_sql(request jsonb) RETURNS jsonb LANGUAGE sql AS $$
    INSERT INTO purchase (tenant_id, item) VALUES (7, request->>'item') RETURNING jsonb_build_object('purchase_id', purchase_id)
$$;
SQL
check 'a debit and an insert commit together' 7 "$(debit_and_insert purchase)"
check '  but not with the default colocation' 25001 "$(debit_and_insert by_default)"
setup -c "SELECT update_distributed_table_colocation('by_default', colocate_with => 'none')"
check '  until the table is separated' 7 "$(debit_and_insert by_default)"
check_match 'a delegated effect cannot use a serial column' 'nextval.* not supported' \
    "$(PGUSER=app run -c "SELECT run_sql_once('7', 'n:v1', 'k', '1', 'INSERT INTO numbered VALUES (7) RETURNING id')" || true)"
check '  or build its response in RETURNING' 0A000 "$(as_app "SELECT run_once('7', 'sql:v1', 'k', '{}', 'buy_in_sql(jsonb)')")"

printf '%s\n' '\startpipeline' "SELECT debit_once(7, 'batch', 1);" 'SELECT 1 / 0;' '\endpipeline' >"$WORK/batch"
"${CLIENT_BIN:-$BIN}/pgbench" -n -M extended -t 1 -f "$WORK/batch" spread >"$WORK/batch.log" 2>&1 || true
check_match 'a batch fails' 'division by zero' "$(cat "$WORK/batch.log")"
check '  but its delegated call has committed' completed "$(run -c "SELECT state FROM find_request('7', 'debit:v1', 'batch')")"

# update_after FIRST: during a shard move, runs FIRST, a read and an update on a worker. Checks that the update
# survives.
n=0
update_after() {
    local target bystander pid
    n=$((n + 1))
    { read -r target && read -r bystander; } < <(other_workers "$(worker_of purchase 7)")
    setup -c 'CALL citus_cleanup_orphaned_resources()'
    hold "$(move purchase 7 "$target" block_writes)"
    on "$bystander" -c BEGIN -c "$1" -c 'SELECT FROM purchase WHERE tenant_id = 7' \
        -c "UPDATE purchase SET item = 'item $n' WHERE tenant_id = 7" -c COMMIT >/dev/null &
    pid=$!
    await "$bystander" "SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    release COMMIT
    wait "$pid"
    check "a write survives a move after: ${1##*$'\n'}" "item $n" "$(run -c 'SELECT DISTINCT item FROM purchase')"
}
update_after "$(recommended 'Lock a shard')"
update_after 'UPDATE purchase SET item = item WHERE tenant_id = 7'
echo ok
