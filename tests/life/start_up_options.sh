#!/usr/bin/env bash
# Connection options, which take effect before the library is loaded, must not give a client access to other scopes or
# tables, or change the access path. Also tests a known limitation: unless the library is preloaded, a client can
# override idempotency.unknown_operations, which therefore only guards against mistakes.
. tests/harness/scenario.sh

# The role app may use the scopes 1 and s. A debit's scope is its account, so app must not see the debit of account 2.
new_database start_up
sql >/dev/null <<'SQL'
CREATE ROLE app LOGIN;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO app;
INSERT INTO bank.account VALUES (1, 1000), (2, 1000);
SELECT bank.debit_once(2, 'theirs', 100);
SELECT bank.grant_idempotency('app', 'use', scopes => '{1,s}');
CREATE SCHEMA trap AUTHORIZATION app;
SQL
OWN_DEBIT="SELECT bank.debit_once(1, 'k', 1)"
FOREIGN_DEBIT="SELECT bank.debit_once(2, 'theirs', 100)"
UNKNOWN_OPERATION="SELECT state FROM bank.run_sql_once('s', 'never:v1', 'k', '{}', 'SELECT 1')"
NOT_DEFINED='operation ".*" is not defined'
DENIED='permission denied to set parameter "idempotency.unknown_operations"'
BELOW_MINIMUM_TIMEOUT=-2 ABOVE_MAXIMUM_TIMEOUT=99999999999
# as_app_with NAME=VALUE PSQL_ARGUMENT...: connects as app with this connection option.
as_app_with() { PGOPTIONS="-c $1" run -U app "${@:2}"; }

# Whatever the option, the server rejects either the connection or the call in the other scope.
check_options_give_no_access() {
    check_match 'without options, a call in another scope is rejected' 'permission denied for the scope' \
        "$(fails run -U app -c "$FOREIGN_DEBIT")"
    for option in idempotency.access=all idempotency.grant='{*}' idempotency.scopes='{*}' idempotency.superuser=on \
        is_superuser=on row_security=off search_path=trap role=postgres session_authorization=postgres \
        session_replication_role=replica local_preload_libraries=nothing session_preload_libraries=nothing \
        idempotency.table_access=spi idempotency.unknown_operations=allow ignore_system_indexes=on \
        allow_system_table_mods=on zero_damaged_pages=on default_transaction_isolation=serializable \
        default_transaction_read_only=on; do
        output=$(fails as_app_with "$option" -c "$FOREIGN_DEBIT")
        check_match "$option gives no access to another scope" \
            'permission denied|must be (owner|superuser)|cannot (set|be set|be changed)|could not access file' "$output"
        check "$option reveals no JSON response" '' "$(matching -F '{' <<<"$output")"
    done
}

# An option has the extension's prefix, but an unknown name or an invalid value.
check_invalid_options() {
    output=$(as_app_with idempotency.access=all -c "$OWN_DEBIT")
    check_match 'an unknown setting causes a warning' \
        'invalid configuration parameter name "idempotency.access"' "$output"
    check_match 'a debit succeeds despite an unknown setting' '"balance": 999' "$output"
    for value in never "$BELOW_MINIMUM_TIMEOUT" "$ABOVE_MAXIMUM_TIMEOUT"; do
        output=$(as_app_with "idempotency.wait_timeout=$value" -c "$OWN_DEBIT" -c 'SHOW idempotency.wait_timeout')
        check_match "wait_timeout=$value causes a warning, and the debit succeeds" 'WARNING: .*"balance": 999' "$output"
        check "wait_timeout=$value falls back to the default" -1 "$(tail -n 1 <<<"$output")"
    done
    check 'a valid wait_timeout takes effect' 250ms \
        "$(as_app_with idempotency.wait_timeout=250ms -c "$OWN_DEBIT" -c 'SHOW idempotency.wait_timeout' | tail -n 1)"
}

# A superuser makes the database reject unknown operations.
check_unknown_operations_are_rejected() {
    sql -c "ALTER DATABASE start_up SET idempotency.unknown_operations = 'refuse'"
    check_match 'an unknown operation is rejected' "$NOT_DEFINED" "$(fails run -U app -c "$UNKNOWN_OPERATION")"
    check_match 'an unknown operation is rejected despite an unrelated option' "$NOT_DEFINED" \
        "$(fails as_app_with idempotency.wait_timeout=0 -c "$UNKNOWN_OPERATION")"
    check_match 'a role cannot override unknown_operations with ALTER ROLE' 'permission denied' \
        "$(fails run -U app -c "ALTER ROLE app SET idempotency.unknown_operations = 'allow'")"
}

# Before the library is loaded, any client can set a placeholder for the setting. Loading rejects that value and falls
# back to the default, not the database's value. This documented limitation is why access rules are stored in a table.
check_option_overrides_unknown_operations() {
    output=$(as_app_with idempotency.unknown_operations=allow -c "$UNKNOWN_OPERATION")
    check 'KNOWN LIMIT: a connection option overrides unknown_operations' completed "$(tail -n 1 <<<"$output")"
    check_match 'overriding unknown_operations causes a warning' "WARNING:  $DENIED" "$output"
    sql -c 'DELETE FROM bank.idempotency_record'
}

check_preloading_prevents_the_override() {
    sql -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
    restart_server fast
    check_match 'preloaded: a connection that sets unknown_operations is rejected' "FATAL:  $DENIED" \
        "$(fails as_app_with idempotency.unknown_operations=allow -c "$UNKNOWN_OPERATION")"
    check_match 'preloaded: an unknown operation is rejected' "$NOT_DEFINED" \
        "$(fails run -U app -c "$UNKNOWN_OPERATION")"
    check 'preloaded: the setting is visible before the first call' refuse \
        "$(run -U app -c 'SHOW idempotency.unknown_operations')"
    check 'preloaded: a debit succeeds' '{"balance": 999}' "$(run -U app -c "$OWN_DEBIT")"
}

check_options_give_no_access
check_invalid_options
check_unknown_operations_are_rejected
check_option_overrides_unknown_operations
check_preloading_prevents_the_override
