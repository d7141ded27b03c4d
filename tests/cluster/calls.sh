#!/usr/bin/env bash
# Calls on distributed tables return the same results as on one server, through the coordinator and through a worker.
. tests/cluster/nodes.sh
create_cluster
distribute_tables
setup <<'SQL'
INSERT INTO account SELECT n, 1000 FROM generate_series(1, 40) AS n;
CREATE TABLE payment (tenant text COLLATE "C", key text, n bigint GENERATED ALWAYS AS IDENTITY, PRIMARY KEY (tenant, n));
SELECT create_distributed_table('payment', 'tenant', colocate_with => 'none');
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE made bigint;
BEGIN
    INSERT INTO payment (tenant, key) VALUES (request ->> 'tenant', request ->> 'key') RETURNING n INTO made;
    RETURN to_jsonb(made > 0);
END $$;
CREATE FUNCTION pay_and_fail(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS
    $$BEGIN PERFORM pay(request); RAISE EXCEPTION 'no' USING HINT = 'never'; END$$;
SQL
# call SELECT_LIST [PSQL_ARGUMENT...]
call() { run -c "SELECT $1" "${@:2}"; }
via_worker() { PGHOST=${WORKERS[0]}/socket "$@"; }
# outcome FUNCTION_CALL: prints the state, 'first' or 'replay', and the response.
outcome() { call "state, CASE WHEN replayed THEN 'replay' WHEN NOT replayed THEN 'first' END, response FROM $1" -F ' '; }
# verdicts FUNCTION_CALL: prints each message of a batch with its verdict.
verdicts() { call "string_agg(message_id || ' ' || verdict, ', ' ORDER BY ordinality) FROM $1"; }
# SQLSTATEs: 22023 is an invalid argument or a mismatch with the first request, 23503 an unknown account, 25006 a write
# in a read-only transaction, 0A000 an unsupported feature, and P0001 a refusal.

check 'the accounts are on the 3 workers' 3 "$(call "count(DISTINCT nodename) FROM pg_dist_shard_placement
    JOIN run_command_on_shards('account', 'SELECT count(*) FROM %s') USING (shardid) WHERE result::int > 0")"
check 'all tables are accessed through SQL' spi "$(call 'DISTINCT access FROM idempotency_table_access()')"

# Debits. Each account starts with 1000.
debit="debit_once(1, 'k', 100)"
check 'a debit returns the balance' '{"balance": 900}' "$(call "$debit")"
check 'a new key debits again' '{"balance": 850}' "$(call "debit_once(1, 'l', 50)")"
check 'a retry returns the first response' '{"balance": 900}' "$(call "$debit")"
check 'a worker returns the first response' '{"balance": 900}' "$(via_worker call "$debit")"
read_only='-c default_transaction_read_only=on'
check 'a read-only session can retry' 'completed replay {"balance": 900}' \
    "$(PGOPTIONS=$read_only outcome "debit_request(1, 'k', 100)")"
check 'a read-only first call fails' 25006 "$(sqlstate_of run -c "BEGIN READ ONLY; SELECT debit_once(1, 'm', 100)")"
check 'another amount is a mismatch' 22023 "$(sqlstate_of call "debit_once(1, 'k', 101)")"
check_match 'a worker explains the mismatch' 'Differing paths: /amount' "$(fails via_worker call "debit_once(1, 'k', 101)")"
check 'each account has separate keys' '{"balance": 899}' "$(call "debit_once(2, 'k', 101)")"
check 'an overdraft fails' P0001 "$(sqlstate_of call "debit_once(2, 'much', 5000)")"
check 'an overdraft leaves no record' 0 "$(count "request_result WHERE request_key = 'much'")"
check 'an unknown account is rejected' 23503 "$(sqlstate_of call "debit_once(99, 'k', 1)")"

check 'a rolled-back debit leaves no record' '' \
    "$(run -c "BEGIN; SELECT FROM debit_once(3, 'back', 7); ROLLBACK" -c "SELECT find_request('3', 'debit:v1', 'back')")"
check 'a retry after a rollback debits' 'completed first {"balance": 993}' "$(outcome "debit_request(3, 'back', 7)")"
check 'a worker finds the debit' 'completed|{"balance": 993}' \
    "$(via_worker call "state, response FROM find_request('3', 'debit:v1', 'back')")"
check 'a worker abandons a key' abandoned "$(via_worker call "state FROM abandon_request('3', 'debit:v1', 'late')")"
check 'an abandoned key is rejected' idempotency_abandoned "$(reason_of call "debit_once(3, 'late', 1)")"
check 'a debit works at SERIALIZABLE' '{"balance": 990}' \
    "$(run -c "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT debit_once(3, 'alone', 3); COMMIT")"

# One transaction debits ten accounts on several workers twice, and rolls the second round back.
setup -c "BEGIN; SELECT count(debit_once(n, 'all', 1)) FROM generate_series(11, 20) AS n; SAVEPOINT s;
    SELECT count(debit_once(n, 'gone', 1)) FROM generate_series(11, 20) AS n; ROLLBACK TO s; COMMIT"
check 'only the first round is debited' 9990 "$(call 'sum(balance) FROM account WHERE account_id BETWEEN 11 AND 20')"
check 'only the first round has records' 10 "$(count 'request_result WHERE account_id BETWEEN 11 AND 20')"

# Batches whose items are on several workers. items FUNCTION_CALL prints each item's verdict, and whether it is a replay.
items() { call "string_agg(verdict || CASE WHEN replayed THEN ' again' ELSE '' END, ', ' ORDER BY ordinality) FROM $1"; }
debits="debit_batch('{31,32,33,34,31,31,99}', '{a,a,a,a,a,big,a}', '{1,2,3,4,1,1000,1}')"
check 'a batch debits accounts' 'completed, completed, completed, completed, completed again, refused, failed' "$(items "$debits")"
check 'a worker replays that batch' "$(printf 'completed again, %.0s' {1..5})refused again, failed" "$(via_worker items "$debits")"
check 'a worker debits a batch' 'completed, completed again, refused' \
    "$(via_worker items "debit_batch('{33,32,34}', '{b,a,b}', '{10,2,1000}')")"
check 'the batches have debited each item once' 3980 "$(call 'sum(balance) FROM account WHERE account_id BETWEEN 31 AND 34')"
check "a single call raises the batch's refusal" P0001 "$(sqlstate_of call "debit_once(31, 'big', 1000)")"
check 'the view shows that refusal' refused "$(PGUSER=keeper call \
    "state FROM idempotency_keys WHERE scope = '31' AND request_key = 'big'")"
setup <<'SQL'
CREATE FUNCTION pay_all(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (n bigint, response jsonb) LANGUAGE sql AS $$
    SELECT n, pay(jsonb_build_object('tenant', s, 'key', k)) FROM unnest(scopes, keys) WITH ORDINALITY AS u (s, k, n)
$$;
SQL
requests() { items "run_batch('{$1}', 'batch:v1', '{item,item,item}', '{1,1,1}', 'pay_all(text[], text[], jsonb[])')"; }
check 'a batch runs its effect' 'completed, completed, completed again' "$(requests t1,t2,t1)"
check 'a worker replays its items, and runs a new one' 'completed again, completed, completed again' "$(via_worker requests t2,t3,t1)"
check 'the effect has run once for each key' 3 "$(count "payment WHERE key = 'item'")"
setup -c "DELETE FROM payment WHERE key = 'item'" -c "DELETE FROM idempotency_record WHERE operation = 'batch:v1'"

# Messages that credit an account.
id="'0f9d1a52-6c1e-4b7a-9e0d-3a5b8c7d6e4f'"
credit="consume_once('s', $id, 4, 5, '{\"a\": 1}')"
check 'a message credits the account' 1005 "$(call "$credit")"
check 'a redelivery returns NULL' '' "$(call "$credit")"
check 'a redelivery to a worker returns NULL' '' "$(via_worker call "$credit")"
check 'another account is a mismatch' 22023 "$(sqlstate_of via_worker call "consume_once('s', $id, 5, 5, '{\"a\": 1}')")"
check 'another subscriber credits again' 1010 "$(via_worker call "consume_once('t', $id, 4, 5)")"
check 'an unknown account is rejected without a foreign key' 23503 "$(sqlstate_of call "consume_once('u', $id, 99, 5)")"
check 'rejected messages leave no record' 2 "$(count processed_message)"
check 'rejected messages credit nothing' 1010 "$(call 'balance FROM account WHERE account_id = 4')"

# Messages with arbitrary IDs. accept SUBSCRIBER CONTENT delivers the message 'm 1'.
accept() { call "accept_message('$1', 'm 1', '$2')" "${@:3}"; }
check 'a new message is accepted' t "$(accept inbox 1)"
check 'a redelivery is not accepted' f "$(accept inbox 1)"
check 'a worker recognizes the redelivery' f "$(via_worker accept inbox 1)"
check 'other content is a mismatch' 22023 "$(sqlstate_of via_worker accept inbox 2)"
check 'a worker accepts the ID for another subscriber' t "$(via_worker accept other 1)"
check "the coordinator recognizes the worker's message" f "$(accept other 1)"
check 'a batch reports duplicates' 'm 3 accepted, m 1 duplicate, m 2 accepted, m 3 duplicate_in_batch' \
    "$(verdicts "accept_messages('inbox', '{m 3, m 1, m 2, m 3}', '{3, 1, 2, 3}')")"
check "a worker recognizes the batch's messages" 'm 4 accepted, m 3 duplicate, m 2 mismatch' \
    "$(via_worker verdicts "accept_messages('inbox', '{m 4, m 3, m 2}', '{4, 3, 0}')")"
check 'a rolled-back batch leaves no record' '' \
    "$(run -c "BEGIN; SELECT FROM accept_messages('inbox', '{m 5}'); ROLLBACK" -c "SELECT find_request('inbox', 'accept:v1', 'm 5')")"
check 'an accepted message has a record' completed "$(key_state inbox accept:v1 'm 4')"
check 'a worker abandons a message' abandoned "$(via_worker call "state FROM abandon_request('inbox', 'accept:v1', 'late')")"
check 'an abandoned message is rejected' idempotency_abandoned "$(reason_of call "accept_message('inbox', 'late')")"

# Positions in a log.
log="'inbox', 'log'"
check 'only a higher position is accepted' 'first=t same=f higher=t lower=f' "$(named call "accept_position($log, 7) AS first;
    SELECT accept_position($log, 7) AS same, accept_position($log, 8) AS higher; SELECT accept_position($log, 6) AS lower")"
check 'a worker knows the position' 'same=f higher=t find_position=9' \
    "$(named via_worker call "accept_position($log, 8) AS same, accept_position($log, 9) AS higher, find_position($log)")"
check 'a batch continues from the position' 'duplicate,accepted' \
    "$(call "string_agg(verdict, ',' ORDER BY ordinality) FROM accept_positions($log, '{9, 10}')")"

# A batch with an effect for each message. The effect of b fails, because its tenant is null.
batch="consume_batch('applied', '{a, b, c}',
    ARRAY['{\"tenant\": \"a\"}', '{\"tenant\": null}', '{\"tenant\": \"c\"}']::jsonb[], 'pay(jsonb)')"
check 'a batch continues after a failed effect' 'a applied, b failed, c applied' "$(verdicts "$batch")"
check 'a worker retries only the failed effect' 'a duplicate, b failed, c duplicate' "$(via_worker verdicts "$batch")"
check 'the effects of a and c ran once' 2 "$(count payment)"
setup -c 'DELETE FROM payment'

check 'a message is imported' 1 "$(run -c 'SET ROLE keeper' -c "SELECT import_messages('imported', 'SELECT 7, now()')")"
check 'an imported message is a duplicate' f "$(PGUSER=keeper call "accept_message('imported', '7')")"
check 'a message without a time is an import conflict' 8 \
    "$(PGUSER=keeper call "message_id FROM find_import_conflicts('imported', 'SELECT 8, NULL::timestamptz')")"

# Custom operations. pay_sql TENANT KEY [EFFECT [KEY_IN_REQUEST]] prints a call of run_once.
pay_sql() { echo "run_once('$1', 'pay:v1', '$2', '{\"tenant\": \"$1\", \"key\": \"${4:-$2}\"}', '${3:-pay}(jsonb)')"; }
pay=$(pay_sql a k)
check 'run_once runs the effect' 'completed first true' "$(outcome "$pay")"
check 'run_once replays a retry' 'completed replay true' "$(outcome "$pay")"
check 'a worker replays run_once' 'completed replay true' "$(via_worker outcome "$pay")"
check 'another request is a mismatch' 22023 "$(sqlstate_of call "state FROM $(pay_sql a k pay other)")"
check 'each scope has separate keys' 'completed first true' "$(outcome "$(pay_sql b k)")"
check 'a failed effect fails the call' P0001 "$(sqlstate_of call "state FROM $(pay_sql a failing pay_and_fail)")"
for table in payment idempotency_record; do check "only the 2 completed calls are in $table" 2 "$(count $table)"; done

check 'run_sql_once runs an INSERT' 'completed first 5' "$(outcome "run_sql_once('a', 'sql:v1', 'pays', '5',
    'INSERT INTO payment (tenant, n) OVERRIDING SYSTEM VALUE VALUES (''sql'', (\$1 #>> ''{}'')::bigint) RETURNING n')")"
check 'Citus cannot build JSON in RETURNING' 0A000 "$(sqlstate_of call "state FROM run_sql_once('a', 'sql:v1', 'builds', '5',
    'INSERT INTO payment (tenant) VALUES (''sql'') RETURNING jsonb_build_object(''n'', n)')")"
check 'run_sql_once runs a SELECT' 'completed first 3' "$(outcome "run_sql_once('a', 'sql:v1', 'k', '3', 'SELECT \$1')")"

# The record is written as the extension's owner, and the effect runs as the caller. Citus does not let two roles modify
# colocated tables in one transaction.
setup <<'SQL'
CREATE TABLE note (tenant text COLLATE "C" PRIMARY KEY);
SELECT create_distributed_table('note', 'tenant', colocate_with => 'idempotency_record');
GRANT ALL ON note TO keeper;
CREATE FUNCTION add_note(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS
    $$BEGIN INSERT INTO note VALUES (request #>> '{}'); RETURN '"done"'; END$$;
SQL
note="run_once('a', 'note:v1', 'k', '\"a\"', 'add_note(jsonb)')"
check_match 'a colocated effect fails as the caller' 'by a different user' "$(fails outcome "$note")"
setup -c 'ALTER FUNCTION add_note SECURITY DEFINER' -c 'ALTER FUNCTION add_note OWNER TO keeper'
check 'a colocated effect works as the owner' 'completed first "done"' "$(outcome "$note")"
check 'a colocated effect is replayed' 'completed replay "done"' "$(outcome "$note")"

PGUSER=keeper setup -c "SELECT configure_operation('refuses:v1', '{\"save_refusals\": true}')"
refusal() {
    named call "state, replayed, message, hint FROM run_once('c', 'refuses:v1', '$1', '{\"tenant\": \"c\"}', 'pay_and_fail(jsonb)')"
}
check 'a refusal is saved' 'state=refused replayed=f message=no hint=never' "$(refusal k)"
check 'a refusal is replayed' 'state=refused replayed=t message=no hint=never' "$(refusal k)"
check 'a refusal undoes its effect' 0 "$(count "payment WHERE tenant = 'c'")"

# Reservations.
check 'a reservation is completed' 'acquired completed' "$(run -c "BEGIN;
    SELECT state FROM reserve_request('a', 'r:v1', 'k', '1'); SELECT state FROM complete_request('2'); COMMIT" | xargs)"
check 'a worker replays the reservation' 'completed replay 2' "$(via_worker outcome "reserve_request('a', 'r:v1', 'k', '1')")"
check 'a reservation ends in a refusal' 'state=acquired request_key=k state=refused access=spi' "$(named run -c "BEGIN;
    SELECT state FROM reserve_request('b', 'r:v1', 'k', '1'); SELECT request_key FROM current_request();
    SELECT state FROM refuse_request('b', 'r:v1', 'k', '2'); COMMIT; SELECT idempotency_last_table_access() AS access")"
for node in "$COORDINATOR" "${WORKERS[0]}"; do
    check_match 'an open reservation cannot commit' 'unfinished idempotency reservation' \
        "$(fails on "$node" -c "BEGIN; SELECT state FROM reserve_request('a', 'r:v1', 'open', '1')" -c COMMIT)"
    check 'the failed commit leaves no record' '' "$(key_state a r:v1 open)"
done

# From here on, Citus can delegate a call to the worker that stores its key.
distribute
check_match 'a call in the select list is delegated' 'Node: host' "$(run -c "EXPLAIN SELECT $debit")"
check_match 'a call in FROM is delegated' 'Node: host' "$(run -c "EXPLAIN SELECT state FROM $pay")"
for kind in debit retry; do
    check "a delegated $kind returns the balance" '{"balance": 843}' "$(call "debit_once(1, 'far', 7)")"
done
check 'an earlier key is still replayed' '{"balance": 900}' "$(call "$debit")"
check 'a delegated mismatch fails' 22023 "$(sqlstate_of call "debit_once(1, 'far', 8)")"
check 'a delegated overdraft fails' P0001 "$(sqlstate_of call "debit_once(1, 'much', 80000)")"
# Citus does not delegate these calls.
for invalid in "debit_once(NULL, 'k', 1)" "consume_once('s', $id, NULL, 1)" "accept_message(NULL, 'm')" \
    "* FROM find_request(request_key => 'k', operation => 'pay:v1', scope => NULL::varchar)"; do
    check "a null scope is rejected: $invalid" 22023 "$(sqlstate_of call "$invalid")"
done
check 'a read-only session cannot debit' 25006 "$(PGOPTIONS=$read_only sqlstate_of call "debit_once(1, 'ro', 1)")"
check 'a debit works in a transaction block' '{"balance": 993}' "$(run -c "BEGIN; SELECT debit_once(5, 'far', 7); COMMIT")"

check 'a delegated message credits the account' 1003 "$(call "consume_once('far', $id, 6, 3)")"
check 'a delegated redelivery returns NULL' '' "$(call "consume_once('far', $id, 6, 3)")"
check 'a delegated message is accepted' t "$(call "accept_message('inbox', 'far')")"
check 'a delegated redelivery is not accepted' f "$(call "accept_message('inbox', 'far')")"
check 'a delegated batch reports duplicates' 'far duplicate, m 1 duplicate, away accepted' \
    "$(verdicts "accept_messages('inbox', '{far, m 1, away}', '{NULL, 1, 7}')")"

check 'a delegated run_once runs the effect' 'completed first true' "$(outcome "$(pay_sql a far)")"
check 'a prepared retry is replayed' 'state=completed replayed=t' "$(named run \
    -c "PREPARE p (text, text, text, jsonb, regprocedure) AS SELECT state, replayed FROM run_once(\$1, \$2, \$3, \$4, \$5)" \
    -c "EXECUTE p('a', 'pay:v1', 'far', '{\"tenant\": \"a\", \"key\": \"far\"}', 'pay(jsonb)')")"
check 'a delegated run_sql_once replays' 'completed replay 3' "$(outcome "run_sql_once('a', 'sql:v1', 'k', '3', 'SELECT 1')")"
check 'find_request finds a record' 'completed|true' "$(call "state, response FROM find_request('a', 'pay:v1', 'far')")"
check 'find_request finds a debit' 'completed|{"balance": 843}' \
    "$(call "state, response FROM find_request('1', 'debit:v1', 'far')")"
check 'a delegated call follows the contract' 'state=refused replayed=f message=no hint=never' "$(refusal far)"
