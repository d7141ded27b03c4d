#!/usr/bin/env bash
# Limits, settings and effects that the extension's test files do not cover for this edition.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

is 'it installs' "$(install)" ''
export PGOPTIONS='-c search_path=idempotency'
run() { output tenant -c "SELECT response, http_status FROM run_sql_once('s', 'a:v1', gen_random_uuid()::text, '1', \$command\$$1\$command\$)"; }

as tenant <<'SQL'
INSERT INTO account VALUES (1, 1000);
CREATE TABLE body (name text, value jsonb);
INSERT INTO body SELECT 'large numbers', jsonb_agg(1e131071) FROM generate_series(1, 9000);
INSERT INTO body SELECT 'small numbers', jsonb_agg(0e-16383) FROM generate_series(1, 2500);
INSERT INTO body VALUES ('compressed', to_jsonb(repeat('x', 17000000))), ('deep', (repeat('[', 5001) || repeat(']', 5001))::jsonb);
SQL
for name in 'large numbers' 'small numbers' compressed deep; do
    body="(SELECT value FROM body WHERE name = '$name')"
    is "a body is rejected: $name" "$(output tenant -v ON_ERROR_STOP=0 -c "SELECT FROM reserve_request('s', 'a:v1', 'k', $body)" \
        -c "SELECT FROM begin_attempt('s', 'a:v1', 'k', $body)" -c "SELECT accept_message('s', 'm', $body)" \
        -c "SELECT consume_once('s', gen_random_uuid(), 1, 1, $body)" -c "SELECT verdict FROM accept_messages('s', '{m}', ARRAY[$body])" \
        -c "SELECT FROM reserve_request('s', 'a:v1', 'k', '1'); SELECT FROM complete_request($body)")" '22023 22023 22023 22023 failed 22023'
done
is 'so is the response of a command' "$(run "SELECT value FROM body WHERE name = 'large numbers'")" 22023
is '5000 levels are allowed' "$(output tenant -c "SELECT accept_message('s', 'deep', value -> 0) FROM body WHERE name = 'deep'")" t
is 'the length of the text decides to the byte' "$(output tenant -c "SELECT define_operation('accept:v1', max_request_bytes => 1000, retention => '1 day')" \
    -c "SELECT verdict FROM accept_messages('s', '{a,b}', '{1e999,1e1000}')")" 'accepted failed'
is 'a long refusal is stored in part' "$(output tenant -c "SELECT define_operation('refuse:v1', save_refusals => true, max_response_bytes => 10001)" \
    -c "SELECT octet_length(r.message) FROM unnest('{k,k}'::text[]) AS k,
        run_sql_once('s', 'refuse:v1', k, '1', 'DO ''BEGIN RAISE USING MESSAGE = repeat(chr(233), 9000); END''') AS r")" '18000 10000'

for settings in '"ignored_paths": ["/a"]' '"default_values": {"a": 1}' '"keep_request": "digest"' '"keep_response": "nothing"' \
    '"keep_request": "redacted", "redacted_request_paths": ["/a"]'; do
    is "not supported: $settings" "$(output tenant -c "SELECT configure_operation('a:v1', '{$settings}')")" 0A000
done

is 'a void response is null' "$(run 'SELECT pg_sleep(0)') $(run "SELECT '', pg_sleep(0)")" 'null|200 ""|200'
is 'a dollar quote may contain digits and semicolons' "$(run "DO \$b1\$ begin perform \$\$;\$\$; end \$b1\$")" 'null|200'
is 'a status may have a decimal point' "$(run "SELECT '{\"\$http_status\": 201.0, \"total\": 100.00}'::jsonb")" '{"total": 100.00}|201'
as tenant -c "CREATE FUNCTION public.f(jsonb) RETURNS jsonb RETURN '1'::jsonb" -c "CREATE FUNCTION public.f(jsonb, int DEFAULT 0) RETURNS jsonb RETURN '2'::jsonb"
is 'an effect may have an overload with defaults' "$(output tenant -c "SELECT response FROM run_once('s', 'a:v1', 'f', '1', 'public.f(jsonb)')" \
    -c 'SELECT count(*) FROM pg_operator WHERE oprnamespace = pg_my_temp_schema()')" '1 0'

RESERVE=(-c BEGIN -c "SELECT state FROM reserve_request('s', 'a:v1', 'open', '1')")
IMMEDIATE=(-c 'SET CONSTRAINTS ALL IMMEDIATE')
is 'a reservation cannot commit as a replica' "$(output postgres -c 'SET session_replication_role = replica' "${RESERVE[@]}" -c COMMIT)" 'acquired 55000'
is 'nor after RESET ALL' "$(output tenant "${RESERVE[@]}" -c 'RESET ALL' -c COMMIT)" 'acquired 55000'
is 'nor after SET CONSTRAINTS' "$(output tenant "${RESERVE[@]}" "${IMMEDIATE[@]}" -c 'SELECT 1' -c COMMIT)" 'acquired 1 55000'
is 'after which it can be completed' \
    "$(output tenant "${RESERVE[@]}" "${IMMEDIATE[@]}" "${IMMEDIATE[@]}" -c "SELECT state FROM complete_request('1')" -c COMMIT)" 'acquired completed'

as tenant -c 'TRUNCATE idempotency_record, accepted_message, request_result' -c 'VACUUM ANALYZE idempotency_record, accepted_message, request_result, accepted_position, idempotency_attempt_history'
is 'calls use the indexes of tables that were analyzed while empty' "$(output tenant -c BEGIN \
    -c "SELECT count(*) FROM generate_series(1, 200) AS n, CAST(n AS text) AS k, debit_once(1, k, 1), accept_message('s', k), accept_messages('t', ARRAY[k]),
               accept_position('s', k, 1), run_sql_once('s', 'a:v1', k, '1', 'SELECT 1'), begin_attempt('s', 'b:v1', k, '1', token => md5(k)::uuid) AS b,
               release_attempt('s', 'b:v1', k, b.token) AS r, begin_attempt('s', 'b:v1', r.request_key, '1') AS again" \
    -c "SELECT relname FROM pg_class WHERE relnamespace = 'idempotency'::regnamespace AND pg_stat_get_xact_tuples_returned(oid) > 10000")" 200
