#!/usr/bin/env bash
# Calls on distributed tables return the same results as on one server, through the coordinator and through a worker.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute_tables
A=${WORKERS[0]}
run >/dev/null <<'SQL'
INSERT INTO account SELECT n, 1000 FROM generate_series(1, 40) AS n;
CREATE TABLE payment (tenant text COLLATE "C", key text, n bigint GENERATED ALWAYS AS IDENTITY, PRIMARY KEY (tenant, n));
SELECT create_distributed_table('payment', 'tenant', colocate_with => 'none');
CREATE TABLE beside (tenant text COLLATE "C" PRIMARY KEY);
SELECT create_distributed_table('beside', 'tenant', colocate_with => 'idempotency_record');
GRANT ALL ON beside TO keeper;
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE made bigint;
BEGIN
    INSERT INTO payment (tenant, key) VALUES (request ->> 'tenant', request ->> 'key') RETURNING n INTO made;
    RETURN to_jsonb(made > 0);
END $$;
CREATE FUNCTION fails(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS
    'BEGIN PERFORM pay(request); RAISE EXCEPTION ''no'' USING HINT = ''never''; END';
SQL
check 'accounts are on all workers, and none on the coordinator' 3 "$(run -c "SELECT count(DISTINCT nodename)
    FROM run_command_on_shards('account', 'SELECT count(*) FROM %s') JOIN pg_dist_shard_placement USING (shardid) WHERE result::int > 0")"
check 'no table is gone to directly' spi "$(run -c 'SELECT DISTINCT access FROM idempotency_table_access()')"

# ---- debits
check 'a debit' '{"balance": 900}' "$(run -c "SELECT debit_once(1, 'k', 100)")"
check '  a later one' '{"balance": 850}' "$(run -c "SELECT debit_once(1, 'l', 50)")"
check '  the retry has the first reply' '{"balance": 900}' "$(run -c "SELECT debit_once(1, 'k', 100)")"
check '  and writes nothing: it works where nothing can be written' 'completed|t' "$(run -c 'SET default_transaction_read_only = on' \
    -c "SELECT state, replayed FROM debit_request(1, 'k', 100)")"
check '  a first call there is refused' 25006 "$(state_of "${NODES[0]}" "BEGIN READ ONLY; SELECT debit_once(1, 'm', 100)")"
check '  through a worker the same reply' '{"balance": 900}' "$(on "$A" -c "SELECT debit_once(1, 'k', 100)")"
check '  another amount is a mismatch' 22023 "$(state_of "${NODES[0]}" "SELECT debit_once(1, 'k', 101)")"
check '  that shows which, and through a worker' 1 "$(on "$A" -c "SELECT debit_once(1, 'k', 101)" | grep -c 'Differing paths: /amount')"
check '  another account is another key' '{"balance": 899}' "$(run -c "SELECT debit_once(2, 'k', 101)")"
check '  more than there is' P0001 "$(state_of "${NODES[0]}" "SELECT debit_once(2, 'much', 5000)")"
check '  leaves no record' 0 "$(run -c "SELECT count(*) FROM request_result WHERE request_key = 'much'")"
check '  no such account' 23503 "$(state_of "${NODES[0]}" "SELECT debit_once(99, 'k', 1)")"
check '  rolled back' '' "$(run -c "BEGIN; SELECT debit_once(3, 'back', 7); ROLLBACK" -c "SELECT 'left' FROM find_request('3', 'debit:v1', 'back')" | tail -n +2)"
check '  is performed by its retry' 'completed|f|{"balance": 993}' "$(run -c "SELECT state, replayed, response FROM debit_request(3, 'back', 7)")"
check '  found' 'completed|{"balance": 993}' "$(on "$A" -c "SELECT state, response FROM find_request('3', 'debit:v1', 'back')")"
check '  given up' abandoned "$(on "$A" -c "SELECT state FROM abandon_request('3', 'debit:v1', 'late')")"
check '  and a late original is refused' 1 "$(run -c "SELECT debit_once(3, 'late', 1)" | grep -c 'Reason: idempotency_abandoned')"
check '  at SERIALIZABLE' '{"balance": 990}' "$(run -c "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT debit_once(3, 'alone', 3); COMMIT")"
# One transaction debits ten accounts on several workers, and rolls back to a savepoint.
run -c "BEGIN; SELECT count(debit_once(n, 'all', 1)) FROM generate_series(11, 20) AS n; SAVEPOINT s;
    SELECT count(debit_once(n, 'gone', 1)) FROM generate_series(11, 20) AS n; ROLLBACK TO s; COMMIT" >/dev/null
check 'ten accounts in one transaction, and a savepoint rolled back' '9990
10' "$(run -c 'SELECT sum(balance) FROM account WHERE account_id BETWEEN 11 AND 20' \
    -c 'SELECT count(*) FROM request_result WHERE account_id BETWEEN 11 AND 20')"

# ---- messages
m="'0f9d1a52-6c1e-4b7a-9e0d-3a5b8c7d6e4f'"
check 'a message' 1005 "$(run -c "SELECT consume_once('s', $m, 4, 5, '{\"a\": 1}')")"
check '  redelivered' '' "$(run -c "SELECT consume_once('s', $m, 4, 5, '{\"a\": 1}')")"
check '  redelivered to a worker' '' "$(on "$A" -c "SELECT consume_once('s', $m, 4, 5, '{\"a\": 1}')")"
check '  for another account' 22023 "$(state_of "$A" "SELECT consume_once('s', $m, 5, 5, '{\"a\": 1}')")"
check '  for another subscriber' 1010 "$(on "$A" -c "SELECT consume_once('t', $m, 4, 5)")"
check '  for no such account, though there is no foreign key' 23503 "$(state_of "${NODES[0]}" "SELECT consume_once('u', $m, 99, 5)")"
check '  leaves nothing' '2
1010' "$(run -c 'SELECT count(*) FROM processed_message' -c 'SELECT balance FROM account WHERE account_id = 4')"

# ---- messages with arbitrary IDs
accept() { printf "SELECT string_agg(message_id || ' ' || verdict, ', ' ORDER BY ordinality) FROM accept_messages('%s', %s)" "$1" "$2"; }
check 'a message is accepted' t "$(run -c "SELECT accept_message('inbox', 'm 1', '1')")"
check '  redelivered' f "$(run -c "SELECT accept_message('inbox', 'm 1', '1')")"
check '  redelivered to a worker' f "$(on "$A" -c "SELECT accept_message('inbox', 'm 1', '1')")"
check '  with another content' 22023 "$(state_of "$A" "SELECT accept_message('inbox', 'm 1', '2')")"
check '  for another subscriber, by a worker' t "$(on "$A" -c "SELECT accept_message('other', 'm 1', '1')")"
check '  and redelivered to the coordinator' f "$(run -c "SELECT accept_message('other', 'm 1', '1')")"
check 'a batch' 'm 3 accepted, m 1 duplicate, m 2 accepted, m 3 duplicate_in_batch' \
    "$(run -c "$(accept inbox "'{m 3, m 1, m 2, m 3}', '{3, 1, 2, 3}'")")"
check '  redelivered to a worker, with one more' 'm 4 accepted, m 3 duplicate, m 2 mismatch' \
    "$(on "$A" -c "$(accept inbox "'{m 4, m 3, m 2}', '{4, 3, 0}'")")"
check '  rolled back' '' "$(run -c "BEGIN; $(accept inbox "'{m 5}'"); ROLLBACK" -c "SELECT 'left' FROM find_request('inbox', 'accept:v1', 'm 5')" | tail -n +2)"
check '  found' completed "$(run -c "SELECT state FROM find_request('inbox', 'accept:v1', 'm 4')")"
check '  given up' abandoned "$(on "$A" -c "SELECT state FROM abandon_request('inbox', 'accept:v1', 'late')")"
check '  and a late one is refused' 1 "$(run -c "SELECT accept_message('inbox', 'late')" | grep -c 'Reason: idempotency_abandoned')"
check 'positions of a log' 't|f|t|f' "$(run -c "SELECT accept_position('inbox', 'log', 7), accept_position('inbox', 'log', 7), accept_position('inbox', 'log', 8), accept_position('inbox', 'log', 6)")"
check '  known to a worker' 'f|t|9' "$(on "$A" -c "SELECT accept_position('inbox', 'log', 8), accept_position('inbox', 'log', 9), find_position('inbox', 'log')")"
check '  by the batch' 'duplicate,accepted' "$(run -c "SELECT string_agg(verdict, ',' ORDER BY ordinality) FROM accept_positions('inbox', 'log', '{9, 10}')")"
batch="SELECT string_agg(message_id || ' ' || verdict, ', ' ORDER BY ordinality) FROM consume_batch('applied', '{a, b, c}',
    ARRAY['{\"tenant\": \"a\"}', '{\"tenant\": null}', '{\"tenant\": \"c\"}']::jsonb[], 'pay(jsonb)')"
check 'an effect for each message of a batch, one of which is bad' 'a applied, b failed, c applied' "$(run -c "$batch")"
check '  redelivered to a worker' 'a duplicate, b failed, c duplicate' "$(on "$A" -c "$batch")"
check '  applied once' 2 "$(run -c "WITH taken AS (DELETE FROM payment WHERE tenant IN ('a', 'c') RETURNING 1) SELECT count(*) FROM taken")"
check 'a history is imported' '1
f' "$(run -c 'SET ROLE keeper' -c "SELECT import_messages('imported', 'SELECT 7, now()')" -c "SELECT accept_message('imported', '7')")"
check '  and one with a conflict is told' 8 "$(as_keeper -c "SELECT message_id FROM find_import_conflicts('imported', 'SELECT 8, NULL::timestamptz')")"

# ---- custom operations
once() { printf "run_once('%s', 'pay:v1', '%s', '{\"tenant\": \"%s\", \"key\": \"%s\"}', '%s(jsonb)')" "$1" "$2" "$1" "${4:-$2}" "${3:-pay}"; }
check 'run_once' 'completed|f|true' "$(run -c "SELECT state, replayed, response FROM $(once a k)")"
check '  its retry' 'completed|t|true' "$(run -c "SELECT state, replayed, response FROM $(once a k)")"
check '  by a worker' 'completed|t|true' "$(on "$A" -c 'SET search_path = public, idempotency' -c "SELECT state, replayed, response FROM $(once a k)" || true)"
check '  another request' 22023 "$(state_of "${NODES[0]}" "SELECT state FROM $(once a k pay other)")"
check '  another scope' 'completed|f' "$(run -c "SELECT state, replayed FROM $(once b k)")"
check '  an effect that fails' P0001 "$(state_of "${NODES[0]}" "SELECT state FROM $(once a fails fails)")"
check '  leaves nothing, on either node' '2
2' "$(run -c 'SELECT count(*) FROM payment' -c 'SELECT count(*) FROM idempotency_record')"
check 'run_sql_once with an effect' 'completed|f|5' "$(run -c "SELECT state, replayed, response FROM run_sql_once('a', 'sql:v1', 'pays', '5',
    'INSERT INTO payment (tenant, n) OVERRIDING SYSTEM VALUE VALUES (''sql'', (\$1 #>> ''{}'')::bigint) RETURNING n')")"
check '  that answers what Citus cannot compute there' 0A000 "$(state_of "${NODES[0]}" "SELECT state FROM run_sql_once('a', 'sql:v1', 'builds', '5',
    'INSERT INTO payment (tenant) VALUES (''sql'') RETURNING jsonb_build_object(''n'', n)')")"
check 'run_sql_once' 'completed|f|3' "$(run -c "SELECT state, replayed, response FROM run_sql_once('a', 'sql:v1', 'k', '3', 'SELECT \$1')")"
# The record is written as the extension's owner, and the effect runs as the caller. Citus does not let two roles modify
# colocated tables in one transaction.
run <<'SQL'
CREATE FUNCTION beside(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS
    'BEGIN INSERT INTO beside VALUES (request #>> ''{}''); RETURN ''"done"''; END';
SQL
beside="run_once('a', 'beside:v1', 'k', '\"a\"', 'beside(jsonb)')"
check 'an effect on a table that is kept with the record, by another than its owner' 1 \
    "$(run -c "SELECT state FROM $beside" | grep -c 'by a different user')"
run -c 'ALTER FUNCTION beside(jsonb) SECURITY DEFINER' -c 'ALTER FUNCTION beside(jsonb) OWNER TO keeper'
check '  with the rights of its owner' 'completed|f|"done"' "$(run -c "SELECT state, replayed, response FROM $beside")"
check '  replayed' 'completed|t|"done"' "$(run -c "SELECT state, replayed, response FROM $beside")"
as_keeper -c "SELECT define_operation('refuses:v1', save_refusals => true)" >/dev/null
refused="SELECT state, replayed, message, hint FROM run_once('c', 'refuses:v1', 'k', '{\"tenant\": \"c\"}', 'fails(jsonb)')"
check 'a refusal that is saved' 'refused|f|no|never' "$(run -c "$refused")"
check '  and replayed' 'refused|t|no|never' "$(run -c "$refused")"
check '  without its effect' 0 "$(run -c "SELECT count(*) FROM payment WHERE tenant = 'c'")"
check 'reserve and complete' 'acquired
completed' "$(run -c "BEGIN; SELECT state FROM reserve_request('a', 'r:v1', 'k', '1'); SELECT state FROM complete_request('2'); COMMIT")"
check '  replayed by a worker' 'completed|t|2' "$(on "$A" -c "SELECT state, replayed, response FROM reserve_request('a', 'r:v1', 'k', '1')")"
check 'reserve and refuse' 'acquired
k
refused
spi' "$(run -c "BEGIN; SELECT state FROM reserve_request('b', 'r:v1', 'k', '1'); SELECT request_key FROM current_request();
    SELECT state FROM refuse_request('b', 'r:v1', 'k', '2'); COMMIT; SELECT idempotency_last_table_access()")"
for node in "${NODES[0]}" "$A"; do
    check 'an open reservation cannot commit' 1 "$(on "$node" -c "BEGIN; SELECT state FROM reserve_request('a', 'r:v1', 'open', '1')" -c COMMIT | grep -c 'unfinished idempotency reservation')"
    check '  and is not there, though a worker had it' '' "$(run -c "SELECT state FROM find_request('a', 'r:v1', 'open')")"
done

# ---- distributed functions, which run on the worker that stores the key
distribute
check 'a distributed function is sent to a worker' 1 "$(run -c "EXPLAIN SELECT debit_once(1, 'k', 100)" | grep -c 'Node: host')"
check '  and so is a query of its columns' 1 "$(run -c "EXPLAIN SELECT state FROM $(once a k)" | grep -c 'Node: host')"
check '  a debit' '{"balance": 843}' "$(run -c "SELECT debit_once(1, 'far', 7)")"
check '  its retry' '{"balance": 843}' "$(run -c "SELECT debit_once(1, 'far', 7)")"
check '  what was called before' '{"balance": 900}' "$(run -c "SELECT debit_once(1, 'k', 100)")"
check '  a mismatch' 22023 "$(state_of "${NODES[0]}" "SELECT debit_once(1, 'far', 8)")"
check '  a refusal' P0001 "$(state_of "${NODES[0]}" "SELECT debit_once(1, 'much', 80000)")"
for call in "debit_once(NULL, 'k', 1)" "consume_once('s', $m, NULL, 1)" "accept_message(NULL, 'm')" \
    "* FROM find_request(request_key => 'k', operation => 'pay:v1', scope => NULL::varchar)"; do
    check "  a null scope: $call" 22023 "$(state_of "${NODES[0]}" "SELECT $call")"
done
check '  in a read-only session' 25006 "$(PGOPTIONS='-c default_transaction_read_only=on' state_of "${NODES[0]}" "SELECT debit_once(1, 'ro', 1)")"
check '  in a transaction' '{"balance": 993}' "$(run -c "BEGIN; SELECT debit_once(5, 'far', 7); COMMIT")"
check '  a message' 1003 "$(run -c "SELECT consume_once('far', $m, 6, 3)")"
check '  redelivered' '' "$(run -c "SELECT consume_once('far', $m, 6, 3)")"
check '  a message of any id' t "$(run -c "SELECT accept_message('inbox', 'far')")"
check '  redelivered' f "$(run -c "SELECT accept_message('inbox', 'far')")"
check '  a batch' 'far duplicate, m 1 duplicate, away accepted' "$(run -c "$(accept inbox "'{far, m 1, away}', '{NULL, 1, 7}'")")"
check '  run_once' 'completed|f|true' "$(run -c "SELECT state, replayed, response FROM $(once a far)")"
# shellcheck disable=SC2016
check '  with parameters' 'completed|t' "$(run -c 'PREPARE p (text, text, text, jsonb, regprocedure) AS SELECT state, replayed FROM run_once($1, $2, $3, $4, $5)' \
    -c "EXECUTE p('a', 'pay:v1', 'far', '{\"tenant\": \"a\", \"key\": \"far\"}', 'pay(jsonb)')")"
check '  run_sql_once' 'completed|t|3' "$(run -c "SELECT state, replayed, response FROM run_sql_once('a', 'sql:v1', 'k', '3', 'SELECT 1')")"
check '  a record is found' 'completed|true' "$(run -c "SELECT state, response FROM find_request('a', 'pay:v1', 'far')")"
check '  a debit too' 'completed|{"balance": 843}' "$(run -c "SELECT state, response FROM find_request('1', 'debit:v1', 'far')")"
check '  under the contract of the coordinator' 'refused|f|no|never' "$(run -c "${refused/\'k\'/\'far\'}")"
echo ok
