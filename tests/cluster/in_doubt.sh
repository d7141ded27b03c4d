#!/usr/bin/env bash
# Every node lists an in-doubt Citus transaction. After the suggested recovery, the effect has been applied exactly
# once.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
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
buy() {
    PGUSER=app run -c "SELECT replayed, 1 FROM run_sql_once('s', 'buy:v1', 'k', '1',
                           'INSERT INTO purchase VALUES (1) RETURNING tenant') WHERE replayed IS NOT NULL"
}

# Terminates the connection to the record's worker after its PREPARE, while the effect's worker is still preparing.
hold 'SELECT pg_advisory_xact_lock(1)' "$(worker_of purchase 1)"
buy >"$WORK/first" &
call=$!
await "$worker" "SELECT count(*) = 1 FROM pg_stat_activity WHERE usename = 'keeper' AND query LIKE 'PREPARE%' AND state = 'idle'"
on "$worker" -c "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'keeper'" >/dev/null
release
wait "$call"
check 'the effect has committed, but its record has not' '1 0' \
    "$(run -c 'SELECT count(*) FROM purchase' -c 'SELECT count(*) FROM idempotency_record' | xargs)"

advice=$(recommended Recover | tail -n 1)
attention="SELECT next_statement FROM idempotency_attention WHERE kind = 'prepared'"
await "$worker" "SELECT EXISTS ($attention)"
for node in "${NODES[@]}"; do
    check 'idempotency_attention lists it' "$advice" "$(PGUSER=monitor on "$node" -c "$attention")"
done
check '  also with quote_all_identifiers' "$advice" \
    "$(on "$worker" -c 'SET quote_all_identifiers = on' -c 'SELECT next_statement FROM idempotency_prepared_transaction')"
check '  but not for a single scope' '' "$(PGUSER=tenant run -c "SELECT * FROM idempotency_read_distributed(
    'idempotency_prepared_transaction') AS p (since timestamptz, situation text, next_statement text)")"
check 'explain_request gives the same advice' "$advice" \
    "$(PGUSER=monitor on "$worker" -c "SELECT explain_request('s', 'buy:v1', 'k')" | sed -n 's/.*Next[^:]*: //p')"
on "$worker" -c "$advice" >/dev/null
check 'after that, the retry is replayed' 't|1 1' "$(buy) $(run -c 'SELECT count(*) FROM purchase')"
check '  and nothing needs attention' '' "$(PGUSER=monitor run -c "$attention")"
echo ok
