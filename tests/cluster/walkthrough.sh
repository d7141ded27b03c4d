#!/usr/bin/env bash
# The set-up in docs/citus.md works, and the mistakes that it warns of have the results that it states.
. tests/cluster/nodes.sh
create_cluster
# The manual's steps get neither the other tests' search_path nor their grant.
PGUSER=keeper setup -c 'REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC'
set_path() { on_every_node -c 'SET citus.enable_ddl_propagation = off' -c "ALTER DATABASE spread SET search_path = $1"; }
set_path public
distribute
as_app() { PGUSER=app run "$@"; }

# In the manual's example, tenant 7 buys a lamp through run_once.
for step in tables effect contract access; do manual_sql "Example: $step" | PGUSER=keeper setup; done
call=$(manual_sql 'Example: call')
check_match 'the call is delegated' 'Node: host' "$(as_app -c "EXPLAIN $call")"
check 'the first call is not a replay' f "$(as_app -c "$call")"
check 'all 4 nodes replay the call' '4 t' "$(PGUSER=app on_every_node -c "$call" | tally)"
check 'the effect has run once' '7|lamp' "$(run -c 'SELECT tenant_id, item FROM purchase')"

# Three mistakes: a table that is colocated with account by default, a serial column, and JSON that is built in RETURNING.
set_path 'public, idempotency'
setup <<'SQL'
INSERT INTO account VALUES (7, 1000);
CREATE TABLE by_default (tenant_id bigint);
SELECT create_distributed_table('by_default', 'tenant_id');
CREATE TABLE numbered (tenant_id bigint, id serial);
SELECT create_distributed_table('numbered', 'tenant_id', colocate_with => 'purchase');
GRANT ALL ON by_default, numbered, numbered_id_seq TO app;
CREATE FUNCTION buy_in_sql(request jsonb) RETURNS jsonb LANGUAGE sql AS $$
    INSERT INTO purchase (tenant_id, item) VALUES (7, request->>'item') RETURNING jsonb_build_object('purchase_id', purchase_id)
$$;
SQL
# debit_and_insert TABLE [PSQL_ARGUMENT...]: does both in one transaction, and prints the new balance.
debit_and_insert() { as_app -c "SELECT debit_once(7, '$1', 1); INSERT INTO $1 (tenant_id) VALUES (7)" "${@:2}"; }
check 'a debit and an insert commit together' '{"balance": 999}' "$(debit_and_insert purchase)"
check 'a colocated insert cannot share the transaction' 25001 "$(sqlstate_of debit_and_insert by_default)"
setup -c "SELECT update_distributed_table_colocation('by_default', colocate_with => 'none')"
check 'the insert works once its table is separated' '{"balance": 998}' "$(debit_and_insert by_default)"
check_match 'a delegated effect cannot use a serial column' 'nextval.* not supported' \
    "$(fails as_app -c "SELECT run_sql_once('7', 'n:v1', 'k', '1', 'INSERT INTO numbered VALUES (7) RETURNING id')")"
check 'building the response in RETURNING is not supported' 0A000 \
    "$(sqlstate_of as_app -c "SELECT run_once('7', 'sql:v1', 'k', '{}', 'buy_in_sql(jsonb)')")"

# A driver sends a debit and a failing statement in one batch, without BEGIN.
printf '%s\n' '\startpipeline' "SELECT debit_once(7, 'batch', 1);" 'SELECT 1 / 0;' '\endpipeline' >"$WORK/batch"
check_match 'the batch fails' 'division by zero' "$(fails "$CLIENT_BIN/pgbench" -n -M extended -t 1 -f "$WORK/batch")"
check "the failed batch's delegated debit has committed" completed "$(key_state 7 debit:v1 batch)"

# Citus can lose a write that follows a read during a shard move. The manual advises to lock or write the shard first.
# read_and_update FIRST_STATEMENT NEW_ITEM
read_and_update() {
    setup -c BEGIN -c "$1" -c 'SELECT FROM purchase WHERE tenant_id = 7' \
        -c "UPDATE purchase SET item = '$2' WHERE tenant_id = 7" -c COMMIT
}
during_move purchase 7 read_and_update "$(manual_sql 'Lock a shard')" desk
check 'an update survives if the shard is locked first' desk "$(run -c 'SELECT DISTINCT item FROM purchase')"
during_move purchase 7 read_and_update 'UPDATE purchase SET item = item WHERE tenant_id = 7' chair
check 'an update survives if the shard is written first' chair "$(run -c 'SELECT DISTINCT item FROM purchase')"
