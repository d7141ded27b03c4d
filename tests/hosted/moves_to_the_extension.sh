#!/usr/bin/env bash
# Moves keys, contracts and a running attempt from the SQL edition to the extension, and back.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency'
application() {
    as tenant -c 'CREATE TABLE public.sale (request jsonb)' \
        -c "CREATE FUNCTION public.sell(jsonb) RETURNS jsonb LANGUAGE sql AS 'INSERT INTO public.sale VALUES (\$1) RETURNING jsonb_build_object(''sold'', \$1)'"
}
# move_from DATABASE [OPTION...]: copies the data with the manual's pg_dump command, plus the application's table.
move_from() { dump -d "$1" --data-only -t 'idempotency.*' "${@:2}" -t public.sale | as tenant -1 >/dev/null; }
interface() {
    as tenant -c "SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc
                   WHERE pronamespace = 'idempotency'::regnamespace AND proname !~ '^idempotency_'" -c 'TABLE idempotency_operations' | sort
}
TOKEN="'aaaaaaaa-0000-4000-8000-000000000000'"
provider_keys() {
    as tenant -c BEGIN -c "SELECT provider_key FROM begin_attempt('é', 'charge:v1', repeat('k', 255), '1')" \
        -c "SELECT provider_key FROM reconcile_attempt('s', 'charge:v1', 'expired', 'retry', 'checked', new_provider_key => true)" -c ROLLBACK
}

# The first run of these calls creates the records, and later runs replay them.
cat >"$WORK/calls.sql" <<'SQL'
SET search_path = public, idempotency;
SELECT md5(string_agg(r.response::text, ',' ORDER BY n)) FROM generate_series(1, 200) AS n, debit_request(1 + n % 10, 'debit ' || n, n) AS r;
SELECT md5(string_agg(r.response::text, ',' ORDER BY n))
  FROM generate_series(1, 200) AS n, run_once('shop', 'sell:v1', 'é ' || n, jsonb_build_object('n', n, 'x', 1e400, 'a', ARRAY[n, NULL]), 'public.sell(jsonb)', 201) AS r;
SELECT md5(string_agg(r.state || r.http_status || r.response::text, ',' ORDER BY n))
  FROM generate_series(1, 100) AS n, reserve_request('shop', 'quote:v1', n::text, '{}') AS o,
       LATERAL (SELECT f.* FROM refuse_request('shop', 'quote:v1', n::text, to_jsonb(n), 409) AS f WHERE o.state = 'acquired'
                UNION ALL SELECT o.* WHERE o.state <> 'acquired') AS r;
SELECT count(*) FROM generate_series(1, 500) AS n WHERE consume_once('ledger', md5(n::text)::uuid, 1, n, to_jsonb(n)) IS NULL;
SELECT string_agg(DISTINCT verdict, ',') FROM accept_messages('mailer', ARRAY(SELECT 'm-' || n FROM generate_series(1, 1000) AS n), ARRAY(SELECT to_jsonb(n) FROM generate_series(1, 1000) AS n));
SELECT state FROM abandon_request('1', 'debit:v1', 'abandoned');
SELECT state FROM abandon_request('shop', 'sell:v1', 'abandoned');
SELECT state FROM abandon_request('mailer', 'accept:v1', 'abandoned');
SELECT (SELECT count(*) FROM public.sale), (SELECT sum(balance) FROM account);
SQL
is 'it installs' "$(install)" ''
application
as tenant -c 'INSERT INTO account SELECT n, 1000000 FROM generate_series(1, 10) AS n' -c "SELECT grant_idempotency('app', 'use', '{*}')" \
    -c "SELECT define_operation('sell:v1', retention => '30 days')" -c "SELECT accept_position('s', 'topic', 5)" \
    -c "SELECT FROM begin_attempt('s', 'charge:v1', 'expired', '1', '1 microsecond')" \
    -c "SELECT FROM begin_attempt('s', 'charge:v1', 'running', '1', '1 hour', $TOKEN)" \
    -c "SELECT FROM checkpoint_attempt('s', 'charge:v1', 'running', $TOKEN, 'authorized', '2', '1 hour')"
as tenant -f "$WORK/calls.sql" >"$WORK/first"
as tenant -c 'CALL purge_idempotency()'
state() {
    as tenant -f "$WORK/calls.sql" -c "SELECT find_position('s', 'topic')" \
        -c "SELECT state, token, lease_until, recovery_point, recovery_data, provider_key FROM find_attempt('s', 'charge:v1', 'running')"
    provider_keys
}
state >"$WORK/state"
is 'retries get the first response' "$(sed -n '1,3p;6,9p' "$WORK/state")" "$(sed -n '1,3p;6,9p' "$WORK/first")"
interface >"$WORK/interface"

new_database extension
as tenant -c 'CREATE EXTENSION idempotency SCHEMA idempotency'
application
move_from hosted
is 'the extension replays the keys and derives the same provider keys' "$(state | diff "$WORK/state" -)" ''
is 'it has the same signatures and default settings' "$(interface | comm -23 "$WORK/interface" -)" ''
finish() { output tenant -c BEGIN -c "SELECT state, replayed FROM complete_attempt('s', 'charge:v1', 'running', $TOKEN, '3')" -c 'SELECT purge_idempotency_batch(1)' -c ROLLBACK; }
is 'the owner completes the attempt there' "$(finish)" 'completed|f 0'

as tenant -c "SELECT grant_idempotency('app', 'use', '{s}')" \
    -c "SELECT define_operation('digest:v1', keep_request => 'digest'), define_operation('accept:v1', keep_request => 'digest')" \
    -c "SELECT FROM run_sql_once('s', 'digest:v1', 'k', '1', 'SELECT 1'), accept_message('s', 'digest', '1')"
new_database back
is 'it installs' "$(install)" ''
application
if move_from extension -T idempotency.idempotency_grant; then die 'an unsupported contract was loaded'; fi
as tenant -d extension -c "SELECT drop_operation('digest:v1'), drop_operation('accept:v1')"
move_from extension -T idempotency.idempotency_grant
is 'the keys move back' "$(state | diff "$WORK/state" -)" ''
is 'the owner completes the attempt there' "$(finish)" 'completed|f 0'
for call in "reserve_request('s', 'digest:v1', 'k', '1')" "begin_attempt('s', 'digest:v1', 'k', '1')" "accept_message('s', 'digest', '1')" "accept_messages('s', '{digest}', '{1}')"; do
    is "a record with a digest is not compared: $call" "$(output tenant -c "SELECT $call")" 0A000
done
