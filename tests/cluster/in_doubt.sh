#!/usr/bin/env bash
# Every node lists an in-doubt Citus transaction. After the suggested recovery, the effect has been applied exactly
# once.
. tests/cluster/nodes.sh
create_cluster
distribute

# Automatic recovery is off. The commit of a purchase pauses while another session holds advisory lock 1.
on_every_node -c 'ALTER SYSTEM SET citus.recover_2pc_interval = -1' -c 'SELECT pg_reload_conf()' >/dev/null
setup <<'SQL'
CREATE TABLE purchase (tenant int);
SELECT create_distributed_table('purchase', 'tenant', colocate_with => 'none');
GRANT ALL ON purchase TO app;
CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
SET citus.enable_unsafe_triggers = on;
CREATE CONSTRAINT TRIGGER pause AFTER INSERT ON purchase INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pause();
CREATE ROLE monitor LOGIN;
CREATE ROLE tenant LOGIN;
SQL
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'use', '{*}'), grant_idempotency('monitor', 'read', '{*}'),
                               grant_idempotency('tenant', 'read', '{s}')"
worker=$(worker_of idempotency_record s)
# The second column and the WHERE clause keep Citus from delegating the call.
buy() {
    PGUSER=app named run -c "SELECT replayed, 1 FROM run_sql_once('s', 'buy:v1', 'k', '1',
        'INSERT INTO purchase VALUES (1) RETURNING tenant') WHERE replayed IS NOT NULL"
}

# Terminates the connection to the record's worker after its PREPARE, while the effect's worker is still preparing.
hold 'SELECT pg_advisory_xact_lock(1)' "$(worker_of purchase 1)"
buy &
buyer=$!
connections="FROM pg_stat_activity WHERE usename = 'keeper'"
wait_for 1 on "$worker" -c "SELECT count(*) $connections AND query LIKE 'PREPARE%' AND state = 'idle'"
on "$worker" -c "SELECT pg_terminate_backend(pid, 60000) $connections"
release
wait $buyer
check 'the effect has committed' 1 "$(count purchase)"
check 'the record has not committed' 0 "$(count idempotency_record)"

advice=$(manual_sql Recover | tail -n 1)
attention="SELECT next_statement FROM idempotency_attention WHERE kind = 'prepared'"
wait_for t on "$worker" -c "SELECT EXISTS ($attention)"
for node in "${NODES[@]}"; do
    check "idempotency_attention gives the manual's advice" "$advice" "$(PGUSER=monitor on "$node" -c "$attention")"
done
check 'quote_all_identifiers does not change the advice' "$advice" \
    "$(on "$worker" -c 'SET quote_all_identifiers = on' -c 'SELECT next_statement FROM idempotency_prepared_transaction')"
check 'a reader of one scope sees no transaction' '' "$(PGUSER=tenant run -c "SELECT * FROM idempotency_read_distributed(
    'idempotency_prepared_transaction') AS p (since timestamptz, situation text, next_statement text)")"
check 'explain_request gives the same advice' "$advice" \
    "$(PGUSER=monitor on "$worker" -c "SELECT explain_request('s', 'buy:v1', 'k')" | sed -n 's/.*Next[^:]*: //p')"

on "$worker" -c "$advice"
check_match 'after recovery, a retry is replayed' ^replayed=t "$(buy)"
check 'the effect has run once' 1 "$(count purchase)"
check 'nothing needs attention any more' '' "$(PGUSER=monitor run -c "$attention")"
