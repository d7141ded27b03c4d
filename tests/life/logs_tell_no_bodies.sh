#!/usr/bin/env bash
# When a call is rejected, the server log must not reveal stored data: requests, responses or another scope's keys. The
# log may contain the caller's own statement, and an error's context names the key that the caller passed.
. tests/harness/scenario.sh
# The balance is a number that the log has no other reason to contain. The pattern also matches it after the debit.
BALANCE=7654321 DEBIT=321
BALANCE_PATTERN='7654[0-9]{3}'
SETTINGS=('idempotency.table_access = '{auto,spi} 'default_transaction_isolation = serializable')
# The numbers of failing statements for each setting.
MISMATCHES=5 DENIALS=4

run -c "ALTER SYSTEM SET log_error_verbosity = 'verbose'" -c "ALTER SYSTEM SET log_min_messages = 'debug1'" \
    -c 'SELECT FROM pg_reload_conf()'
new_database logged
# Each secret is the MD5 hash of its name, so that the text of a logged statement does not contain it.
sql -v balance="$BALANCE" -v debit="$DEBIT" >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
CREATE ROLE app;
INSERT INTO account VALUES (1, :balance), (2, 1000);
SELECT grant_idempotency('app', 'use', scopes => '{2,mine}');
CREATE FUNCTION effect(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT jsonb_build_object('secret', md5('response')) $$;
SELECT debit_once(1, md5('key'), :debit);
SELECT run_once('theirs', 'test:v1', md5('key'), jsonb_build_object('secret', md5('request')), 'effect(jsonb)');
SELECT run_once('mine', 'test:v1', 'k', jsonb_build_object('secret', md5('request')), 'effect(jsonb)');
SELECT accept_message('mine', 'm', jsonb_build_object('secret', md5('request')));
SELECT begin_attempt('mine', 'test:v1', 'attempt', jsonb_build_object('secret', md5('request')), token => md5('token')::uuid);
SQL
setup_lines=$(wc -l <"$CLUSTER/server.log")

# Every SELECT must fail: first for a different request or token, and then, as 'app', for a lack of privileges.
for setting in "${SETTINGS[@]}"; do
    run -v ON_ERROR_STOP=0 -v VERBOSITY=sqlstate >"$WORK/errors" <<SQL
SET $setting;
SELECT state FROM run_once('mine', 'test:v1', 'k', '{}', 'effect(jsonb)');
SELECT accept_message('mine', 'm', '{}');
SELECT state FROM begin_attempt('mine', 'test:v1', 'attempt', '{}');
SELECT state FROM complete_attempt('mine', 'test:v1', 'attempt', gen_random_uuid(), '{}');
SELECT debit_once(1, md5('key'), $((DEBIT + 1)));
SET ROLE app;
SELECT debit_once(1, md5('key'), $DEBIT);
SELECT state FROM run_once('theirs', 'test:v1', md5('key'), '{}', 'effect(jsonb)');
SELECT state FROM find_request('theirs', 'test:v1', md5('key'));
SELECT * FROM idempotency_record;
SQL
    check "$setting: the calls with a different request or token are rejected with 22023" "$MISMATCHES" \
        "$(matching -c 22023 "$WORK/errors")"
    check "$setting: the statements without privileges are rejected with 42501" "$DENIALS" \
        "$(matching -c 42501 "$WORK/errors")"
done

# Takes the log of those statements, without the caller's own key at the end of each CONTEXT line.
context='CONTEXT:  idempotency scope "[^"]*", operation "[^"]*", key '
tail -n +$((setup_lines + 1)) "$CLUSTER/server.log" | sed -E "s/($context)\"[^\"]*\"\$/\1/" >"$WORK/log"
check 'the log has an error for each failing statement' $((${#SETTINGS[@]} * (MISMATCHES + DENIALS))) \
    "$(matching -c ' ERROR:  ' "$WORK/log")"
for name in key request response token; do
    secret=$(printf %s $name | md5sum | cut -c 1-32)
    uuid_prefix=${secret:0:8}-${secret:8:4}
    check "the log does not reveal the stored $name" '' "$(matching -e "$secret" -e "$uuid_prefix" "$WORK/log")"
done
check 'the log does not reveal a balance' '' "$(matching -E "$BALANCE_PATTERN" "$WORK/log")"
