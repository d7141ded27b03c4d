#!/usr/bin/env bash
# Connection options, which take effect before the library is loaded, must not give a client access to other scopes or
# tables, or change the access path. Also tests a known limitation: unless the library is preloaded, a client can
# override idempotency.unknown_operations, which therefore only guards against mistakes.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d start_up "$@" 2>&1; }
as_app() { PGUSER=idempotency_test_app PGOPTIONS=$1 run -c "$2" || true; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
"$PSQL" -X -q -d postgres -c 'CREATE DATABASE start_up TEMPLATE template0'
run <<'SQL' >/dev/null
CREATE ROLE idempotency_test_app LOGIN;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO idempotency_test_app;
INSERT INTO bank.account VALUES (1, 1000), (2, 1000);
SELECT bank.debit_once(2, 'theirs', 100);
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{1,s}');
CREATE SCHEMA trap AUTHORIZATION idempotency_test_app;
SQL

# shellcheck disable=SC2016
debit='SELECT bank.debit_once(2, $$theirs$$, 100)'
check_match 'no option gives another scope' 'permission denied for the scope' "$(as_app '' "$debit")"
for option in idempotency.access=all idempotency.grant='{*}' idempotency.scopes='{*}' idempotency.superuser=on \
    is_superuser=on row_security=off search_path=trap role=postgres session_authorization=postgres \
    session_replication_role=replica local_preload_libraries=nothing session_preload_libraries=nothing \
    idempotency.table_access=spi idempotency.unknown_operations=allow ignore_system_indexes=on \
    allow_system_table_mods=on zero_damaged_pages=on default_transaction_isolation=serializable \
    default_transaction_read_only=on; do
    got=$(as_app "-c $option" "$debit")
    check_match "no option gives another scope: $option" 'permission denied|must be (owner|superuser)|cannot (set|be set|be changed)|could not access file' "$got"
    check_match "  nor shows a balance: $option" '^[^{]*$' "$got"
done

# The server warns about an unknown setting with the extension's prefix, and removes it.
check_match 'an unknown name with the prefix is removed' 'invalid configuration parameter name "idempotency.access"' \
    "$(as_app '-c idempotency.access=all' "SELECT bank.debit_once(1, 'k', 1)")"
check_match 'and the call is made' '"balance": 999' "$(as_app '-c idempotency.access=all' "SELECT bank.debit_once(1, 'k', 1)")"

# Invalid values.
for option in idempotency.wait_timeout=never idempotency.wait_timeout=-2 idempotency.wait_timeout=99999999999; do
    got=$(as_app "-c $option" "SELECT bank.debit_once(1, 'k', 1)")
    check_match "a value that cannot be is refused with a warning, and the call is made: $option" '"balance": 999' "$got"
    check_match '  the default holds' '(^|[^-0-9])-1$' "$(PGUSER=idempotency_test_app PGOPTIONS="-c $option" run \
        -c "SELECT bank.debit_once(1, 'k', 1)" -c 'SHOW idempotency.wait_timeout')"
done
check_match 'a value that can be is taken' '250ms$' "$(PGUSER=idempotency_test_app PGOPTIONS='-c idempotency.wait_timeout=250ms' run \
    -c "SELECT bank.debit_once(1, 'k', 1)" -c 'SHOW idempotency.wait_timeout')"

# A superuser sets unknown_operations for the database, and a role cannot override it with ALTER ROLE.
unknown="SELECT state FROM bank.run_sql_once('s', 'never:v1', 'k', '{}', 'SELECT 1')"
run -c "ALTER DATABASE start_up SET idempotency.unknown_operations = 'refuse'"
check_match 'a database refuses unknown operations' 'operation ".*" is not defined' "$(as_app '' "$unknown")"
check_match 'an application that only makes a mistake is refused' 'operation ".*" is not defined' \
    "$(as_app '-c idempotency.wait_timeout=0' "$unknown")"
check_match 'a role cannot set it for itself' 'permission denied' \
    "$(as_app '' "ALTER ROLE idempotency_test_app SET idempotency.unknown_operations = 'allow'; $unknown")"
# Before the library is loaded, any client can set a placeholder for the setting. Loading rejects that value and falls
# back to the default, not the database's value. This documented limitation is why access rules are stored in a table.
got=$(as_app '-c idempotency.unknown_operations=allow' "$unknown")
check_match 'KNOWN LIMIT: a start-up option displaces unknown_operations' 'completed' "$got"
check_match '  with a warning' 'permission denied to set parameter "idempotency.unknown_operations"' "$got"
run -c 'DELETE FROM bank.idempotency_record'

# With the library in shared_preload_libraries, the connection option is rejected.
"$PSQL" -X -q -d postgres -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
if [ -n "${HARNESS_CLUSTER:-}" ]; then
    "$(dirname "${BASH_SOURCE[0]}")/../harness/restart.sh"
else
    echo "SKIPPED: no cluster of the harness to restart"
    "$PSQL" -X -q -d postgres -c "ALTER SYSTEM RESET shared_preload_libraries"
    exit 77
fi
export PGDATABASE=start_up
check_match 'preloaded, a start-up option is refused' 'permission denied to set parameter' \
    "$(as_app '-c idempotency.unknown_operations=allow' "$unknown")"
check_match 'and the database refuses unknown operations' 'operation ".*" is not defined' "$(as_app '' "$unknown")"
check_match 'the setting shows before the first call' 'refuse' "$(as_app '' 'SHOW idempotency.unknown_operations')"
check_match 'a debit works' '"balance": 999' "$(as_app '' "SELECT bank.debit_once(1, 'k', 1)")"
echo ok
