#!/usr/bin/env bash
# Keys, contracts and a running attempt survive a move from the SQL edition to the extension, and back.
# SQLSTATE 0A000 is feature_not_supported.
. tests/hosted/lib/checks.sh

TOKEN="md5('t')::uuid"
create_application() {
    run -c 'CREATE TABLE public.sale (request jsonb)' -c "CREATE FUNCTION public.sell(jsonb) RETURNS jsonb LANGUAGE sql
        AS 'INSERT INTO public.sale VALUES (\$1) RETURNING jsonb_build_object(''sold'', \$1)'"
}
# move_from DATABASE [OPTION...]: copies the data with the manual's pg_dump command, plus the application's table.
move_from() { dump -d "$1" --data-only -t 'idempotency.*' "${@:2}" -t public.sale | results -1 -v VERBOSITY=sqlstate; }
# Prints the public functions' signatures and the operations' settings.
interface() {
    run -c 'TABLE idempotency_operations' -c "SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid)
        FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND proname !~ '^idempotency_'" | sort
}
# The first run creates the records, and later runs replay them. Only the lines that start with 'messages' then differ.
calls() {
    run <<'SQL'
SET search_path = public, idempotency;
SELECT md5(string_agg(r.response::text, ',' ORDER BY n))
  FROM generate_series(1, 200) AS n, debit_request(1 + n % 10, 'debit ' || n, n) AS r;
SELECT md5(string_agg(r.response::text, ',' ORDER BY n))
  FROM generate_series(1, 200) AS n, jsonb_build_object('n', n, 'x', 1e400, 'a', ARRAY[n, NULL]) AS body,
       run_once('shop', 'sell:v1', 'é ' || n, body, 'public.sell(jsonb)', 201) AS r;
SELECT md5(string_agg(r.state || r.http_status || r.response::text, ',' ORDER BY n))
  FROM generate_series(1, 100) AS n, reserve_request('shop', 'quote:v1', n::text, '{}') AS o,
       LATERAL (SELECT f.* FROM refuse_request('shop', 'quote:v1', n::text, to_jsonb(n), 409) AS f WHERE o.state = 'acquired'
                UNION ALL SELECT o.* WHERE o.state <> 'acquired') AS r;
SELECT 'messages', count(*) FROM generate_series(1, 500) AS n
 WHERE consume_once('ledger', md5(n::text)::uuid, 1, n, to_jsonb(n)) IS NULL;
SELECT 'messages', string_agg(DISTINCT verdict, ',') FROM accept_messages('mailer',
    ARRAY(SELECT 'm-' || generate_series(1, 1000)), ARRAY(SELECT to_jsonb(generate_series(1, 1000))));
SELECT state FROM abandon_request('1', 'debit:v1', 'abandoned');
SELECT state FROM abandon_request('shop', 'sell:v1', 'abandoned');
SELECT state FROM abandon_request('mailer', 'accept:v1', 'abandoned');
SELECT (SELECT count(*) FROM public.sale), (SELECT sum(balance) FROM account);
SQL
}
# Prints what a move must preserve: the replays, a stream position, the running attempt and newly derived provider keys.
state() {
    calls
    run <<'SQL'
SELECT find_position('s', 'topic');
SELECT state, token, lease_until, recovery_point, recovery_data, provider_key FROM find_attempt('s', 'charge:v1', 'running');
BEGIN;
SELECT provider_key FROM begin_attempt('é', 'charge:v1', repeat('k', 255), '1');
SELECT provider_key FROM reconcile_attempt('s', 'charge:v1', 'expired', 'retry', 'checked', new_provider_key => true);
ROLLBACK;
SQL
}
complete_and_purge() {
    named run -c BEGIN -c "SELECT state, replayed FROM complete_attempt('s', 'charge:v1', 'running', $TOKEN, '3')" \
        -c 'SELECT purge_idempotency_batch(1) AS purged' -c ROLLBACK
}

# The application starts on the SQL edition, in the database hosted.
install_edition sql
create_application
grant app use
run -c 'INSERT INTO account SELECT n, 1000000 FROM generate_series(1, 10) AS n' \
    -c "SELECT define_operation('sell:v1', retention => '30 days')" -c "SELECT accept_position('s', 'topic', 5)" \
    -c "SELECT FROM begin_attempt('s', 'charge:v1', 'expired', '1', '1 microsecond')" \
    -c "SELECT FROM begin_attempt('s', 'charge:v1', 'running', '1', '1 hour', $TOKEN)" \
    -c "SELECT FROM checkpoint_attempt('s', 'charge:v1', 'running', $TOKEN, 'authorized', '2', '1 hour')"
first=$(calls | grep -v ^messages)
run -c 'CALL purge_idempotency()'
state >"$WORK/state"
# Besides those for messages, the calls print seven lines.
check 'retries return the first responses' "$first" "$(grep -v -m 7 ^messages "$WORK/state")"
interface >"$WORK/interface"

tenant_database extension
install_edition extension
create_application
move_from hosted
check 'the extension replays the keys and derives the same provider keys' '' "$(state | differences "$WORK/state" -)"
check 'the extension has every signature and setting of the SQL edition' '' "$(interface | comm -23 "$WORK/interface" -)"
check 'the extension completes the running attempt' 'state=completed replayed=f purged=0' "$(complete_and_purge)"

# Before it moves back, the application uses two features that the SQL edition lacks: scoped grants and digests.
run -c "SELECT grant_idempotency('app', 'use', '{s}')" \
    -c "SELECT define_operation('digest:v1', keep_request => 'digest'), define_operation('accept:v1', keep_request => 'digest')" \
    -c "SELECT FROM run_sql_once('s', 'digest:v1', 'k', '1', 'SELECT 1'), accept_message('s', 'digest', '1')"
tenant_database back
install_edition sql
create_application
check 'the SQL edition rejects a contract with a digest' 'ERROR:  0A000' \
    "$(fails move_from extension -T idempotency.idempotency_grant)"
run -d extension -c "SELECT drop_operation('digest:v1'), drop_operation('accept:v1')"
move_from extension -T idempotency.idempotency_grant
check 'the SQL edition replays the keys after the move back' '' "$(state | differences "$WORK/state" -)"
check 'the SQL edition completes the running attempt' 'state=completed replayed=f purged=0' "$(complete_and_purge)"
for call in "reserve_request('s', 'digest:v1', 'k', '1')" "begin_attempt('s', 'digest:v1', 'k', '1')" \
    "accept_message('s', 'digest', '1')" "accept_messages('s', '{digest}', '{1}')"; do
    check "a retry of a record with a digest is rejected: $call" 0A000 "$(sqlstate_of run -c "SELECT $call")"
done
