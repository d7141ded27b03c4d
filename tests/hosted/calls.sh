#!/usr/bin/env bash
# The SQL edition enforces its limits, runs unusual effects, and never commits an unfinished reservation.
# These are the cases that the extension's test files do not cover.
# SQLSTATE 22023 is invalid_parameter_value, 0A000 is feature_not_supported, 55000 is object_not_in_prerequisite_state.
. tests/hosted/lib/checks.sh
install_edition sql

# effect COMMAND [PSQL_ARGUMENT...]: runs the SQL command under a new key, and prints response|http_status.
effect() {
    run "${@:2}" -c "SELECT response, http_status FROM run_sql_once('s', 'a:v1', gen_random_uuid()::text, '1', \$c\$$1\$c\$)"
}

# The limits max_body_levels and default_body_bytes (16 MiB) are in sql/limits.toml.
MAX_LEVELS=5000 ABOVE_DEFAULT_BYTES=17000000
# The type numeric allows no more digits before, or after, the decimal point.
LARGEST_NUMBER=1e131071 LONGEST_FRACTION=0e-16383
# As text, the large numbers exceed the server's limit of 1 GB, and the fractions are more than twice the default limit.
LARGE_NUMBERS=9000 FRACTIONS=2500
# Each of these bodies is small on disk, but too long as text or too deeply nested.
run <<SQL
INSERT INTO account VALUES (1, 1000);
CREATE TABLE body (name text, value jsonb);
INSERT INTO body SELECT 'large numbers', jsonb_agg($LARGEST_NUMBER) FROM generate_series(1, $LARGE_NUMBERS);
INSERT INTO body SELECT 'small numbers', jsonb_agg($LONGEST_FRACTION) FROM generate_series(1, $FRACTIONS);
INSERT INTO body VALUES ('compressed', to_jsonb(repeat('x', $ABOVE_DEFAULT_BYTES))),
    ('deep', (repeat('[', $((MAX_LEVELS + 1))) || repeat(']', $((MAX_LEVELS + 1))))::jsonb);
SQL
for name in 'large numbers' 'small numbers' compressed deep; do
    body="(SELECT value FROM body WHERE name = '$name')"
    check "every single call rejects the body '$name'" 22023 "$(sqlstates tenant \
        "SELECT reserve_request('s', 'a:v1', 'k', $body)" "SELECT begin_attempt('s', 'a:v1', 'k', $body)" \
        "SELECT accept_message('s', 'm', $body)" "SELECT consume_once('s', gen_random_uuid(), 1, 1, $body)" \
        "SELECT reserve_request('s', 'a:v1', 'k', '1'); SELECT complete_request($body)")"
    check "a batch rejects the body '$name'" failed "$(run -c "SELECT verdict FROM accept_messages('s', '{m}', ARRAY[$body])")"
done
check 'an oversized response is rejected' 22023 "$(sqlstate_of effect "SELECT value FROM body WHERE name = 'large numbers'")"
check "$MAX_LEVELS levels are allowed" t \
    "$(run -c "SELECT accept_message('s', 'deep', value -> 0) FROM body WHERE name = 'deep'")"

# Contracts lower the limits. The refusal has two-byte characters, and is returned by a call and by its retry.
# Its limit is odd, so the truncation must drop half a character.
REFUSAL_CHARACTERS=9000 MAX_RESPONSE_BYTES=10001
run -c "SELECT configure_operation('accept:v1', '{\"max_request_bytes\": 1000, \"retention\": \"1 day\"}')" \
    -c "SELECT configure_operation('refuse:v1', '{\"save_refusals\": true, \"max_response_bytes\": $MAX_RESPONSE_BYTES}')"
check 'a number of 1000 digits fits, and one of 1001 does not' 'accepted failed' \
    "$(results -c "SELECT verdict FROM accept_messages('s', '{a,b}', '{1e999,1e1000}')")"
check 'a long refusal is returned whole, and stored truncated' \
    "bytes=$((2 * REFUSAL_CHARACTERS)) bytes=$((MAX_RESPONSE_BYTES - 1))" "$(named run -c "
    SELECT octet_length(r.message) AS bytes FROM unnest('{k,k}'::text[]) AS k,
        run_sql_once('s', 'refuse:v1', k, '1',
            'DO ''BEGIN RAISE USING MESSAGE = repeat(chr(233), $REFUSAL_CHARACTERS); END''') AS r")"

for settings in '"ignored_paths": ["/a"]' '"default_values": {"a": 1}' '"keep_request": "digest"' '"keep_response": "nothing"' \
    '"keep_request": "redacted", "redacted_request_paths": ["/a"]'; do
    check "$settings is not supported" 0A000 "$(sqlstate_of run -c "SELECT configure_operation('a:v1', '{$settings}')")"
done

check 'a void response is null' 'null|200' "$(effect 'SELECT pg_sleep(0)')"
check 'an empty string is not void' '""|200' "$(effect "SELECT '', pg_sleep(0)")"
check 'a dollar quote may contain digits and semicolons' 'null|200' "$(effect "DO \$b1\$ begin perform \$\$;\$\$; end \$b1\$")"
check 'a status may have a decimal point' '{"total": 100.00}|201' \
    "$(effect "SELECT '{\"\$http_status\": 201.0, \"total\": 100.00}'::jsonb")"

# A plain call of f would be ambiguous, so run_once() calls it through a temporary operator.
run -c "CREATE FUNCTION public.f(jsonb) RETURNS jsonb RETURN '1'::jsonb" \
    -c "CREATE FUNCTION public.f(jsonb, int DEFAULT 0) RETURNS jsonb RETURN '2'::jsonb"
check 'the named overload runs, and no operator remains' 'response=1 count=0' \
    "$(named run -c "SELECT response FROM run_once('s', 'a:v1', 'f', '1', 'public.f(jsonb)')" \
        -c 'SELECT count(*) FROM pg_operator WHERE oprnamespace = pg_my_temp_schema()')"

# A deferred trigger rejects the commit of an unfinished reservation, whatever the session's settings.
RESERVE=(-c BEGIN -c "SELECT state FROM reserve_request('s', 'a:v1', 'open', '1')")
IMMEDIATE=(-c 'SET CONSTRAINTS ALL IMMEDIATE')
check 'a reservation cannot commit in replica mode' 'acquired ERROR:  55000' \
    "$(until_error -U postgres -c 'SET session_replication_role = replica' "${RESERVE[@]}" -c COMMIT)"
check 'a reservation cannot commit after RESET ALL' 'acquired ERROR:  55000' \
    "$(until_error "${RESERVE[@]}" -c 'RESET ALL' -c COMMIT)"
check 'a reservation cannot commit after SET CONSTRAINTS' 'acquired open ERROR:  55000' \
    "$(until_error "${RESERVE[@]}" "${IMMEDIATE[@]}" -c "SELECT 'open'" -c COMMIT)"
check 'a reservation can be completed after SET CONSTRAINTS' 'acquired completed' \
    "$(results "${RESERVE[@]}" "${IMMEDIATE[@]}" "${IMMEDIATE[@]}" -c "SELECT state FROM complete_request('1')" -c COMMIT)"

# Roles with access use can call the steps of run_batch() directly, and could finish only some of its keys.
BEGIN_BATCH=(-c BEGIN -c "SELECT new_keys FROM idempotency_begin_batch('{s,s}', 'a:v1', '{one,two}', '{1,2}', NULL)")
for finish in "idempotency_end_batch('{s}', 'a:v1', '{one}', '{1}', '{1}')" "complete_request('s', 'a:v1', 'one', '1')" \
    "idempotency_end_effect('s', 'a:v1', 'one', NULL, '1', 200)" \
    "idempotency_end_effect('s', 'a:v1', 'one', json_populate_record(NULL::operation_contract,
                                                                     '{\"transient_statuses\": [503]}'), '1', 503)"; do
    check "a batch cannot commit after only $finish" '{one,two} ERROR:  55000' \
        "$(until_error "${BEGIN_BATCH[@]}" -c "SELECT FROM $finish" -c COMMIT)"
done

# With sequential scans, each call would read all earlier rows of a table. The last query names any table from which
# the calls have read more than half of that.
CALLS=200
SEQUENTIAL_ROWS=$((CALLS * CALLS / 2))
TABLES='idempotency_record, accepted_message, request_result'
run -c "CREATE FUNCTION answer(text[], text[], jsonb[]) RETURNS TABLE (n bigint, r jsonb) LANGUAGE sql AS 'SELECT 1, \$3[1]'"
run -c "CREATE FUNCTION accept(k text) RETURNS bool
        BEGIN ATOMIC SELECT accept_message('s', k); SELECT accept_position('s', k, 1); END"
run -c "TRUNCATE $TABLES" -c "VACUUM ANALYZE $TABLES, accepted_position, idempotency_attempt_history"
check 'calls use the indexes of tables that were analyzed while empty' "count=$CALLS" "$(named run -c BEGIN -c "
    SELECT count(*) FROM generate_series(1, $CALLS) AS n, CAST(n AS text) AS k,
        debit_once(1, k, 1), accept(k), accept_messages('t', ARRAY[k]),
        debit_batch('{1}', ARRAY['b' || k], '{1}'), run_batch('{t}', 'a:v1', ARRAY[k], '{1}', 'answer(text[], text[], jsonb[])'),
        run_sql_once('s', 'a:v1', k, '1', 'SELECT 1'), begin_attempt('s', 'b:v1', k, '1', token => md5(k)::uuid) AS b,
        release_attempt('s', 'b:v1', k, b.token) AS r, begin_attempt('s', 'b:v1', r.request_key, '1') AS again" -c "
    SELECT relname FROM pg_class
     WHERE relnamespace = 'idempotency'::regnamespace
       AND pg_stat_get_xact_tuples_returned(oid) > $((SEQUENTIAL_ROWS / 2))")"
