#!/usr/bin/env bash
# Shows that retries of a held key can exhaust a connection pool unless wait_timeout is set. Then checks who can set
# wait_timeout for a role or database, before and after the library is loaded. The tests cover both the restrictions
# that PostgreSQL imposes and their workarounds.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
trap 'exec 7>&- || true; wait || true; rm -rf "$WORK"' EXIT
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d pool "$@" 2>&1; }
as_app() { (PGUSER=idempotency_test_app run "$@" || true); }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
"$PSQL" -X -q -d postgres -c 'CREATE DATABASE pool TEMPLATE template0'
run <<'SQL' >/dev/null
CREATE ROLE idempotency_test_app LOGIN CONNECTION LIMIT 4;
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 1000), (2, 1000);
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
ALTER DATABASE pool OWNER TO idempotency_test_app;
SQL

# ---- a pool of four connections
until_sessions() { # COUNT CONDITION: waits until exactly COUNT of the role's sessions match CONDITION.
    wait_for "$1" run -c "SELECT count(*) FROM pg_stat_activity WHERE usename = 'idempotency_test_app' AND $2"
}
mkfifo "$WORK/holder"
PGUSER=idempotency_test_app "$PSQL" -X -q -A -t -d pool <"$WORK/holder" >/dev/null 2>&1 &
exec 7>"$WORK/holder"
echo "BEGIN; SELECT debit_once(1, 'held', 1);" >&7
until_sessions 1 "state = 'idle in transaction'"
for n in 1 2 3; do as_app -c "SELECT debit_once(1, 'held', 1)" >"$WORK/retry.$n" & done
until_sessions 3 "wait_event = 'transactionid'"
check_match 'a held key and its retries take a pool of four: another key is not served' 'too many connections for role' \
    "$(as_app -c "SELECT debit_once(2, 'other', 1)")"
run -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'idempotency_test_app' AND wait_event = 'transactionid'" >/dev/null
until_sessions 1 true
for n in 1 2 3; do (PGOPTIONS='-c idempotency.wait_timeout=200ms' as_app -v VERBOSITY=verbose -c "SELECT debit_once(1, 'held', 1)") >"$WORK/bounded.$n" & done
pids=$(jobs -p | tail -n 3)
# shellcheck disable=SC2086
wait $pids
until_sessions 1 true
check_match 'with a bound the retries give up' '^ERROR:  55P03: .*idempotency_in_progress.*ERROR:  55P03: .*ERROR:  55P03: ' "$(cat "$WORK"/bounded.*)"
check_match '  and another key is served' '^."balance": 999.$' "$(as_app -c "SELECT debit_once(2, 'other', 1)")"
echo 'COMMIT;' >&7
exec 7>&-
until_sessions 0 true
run -c 'ALTER ROLE idempotency_test_app CONNECTION LIMIT -1'
check_match '  and the retry, once the holder has committed' '^."balance": 999.$' "$(as_app -c "SELECT debit_once(1, 'held', 1)")"

# ---- who can set wait_timeout
LOAD='SELECT * FROM current_request()'
setting() { as_app -c "$LOAD" -c 'SHOW idempotency.wait_timeout'; }
set_it="ALTER ROLE idempotency_test_app SET idempotency.wait_timeout = '2s'"
check_match 'a role cannot set it for itself before the library is loaded' 'permission denied to set parameter' "$(as_app -c "$set_it")"
check_match '  nor for its own database' 'permission denied to set parameter' "$(as_app -c "ALTER DATABASE pool SET idempotency.wait_timeout = '2s'")"
check_match '  nor load the library' 'access to library "idempotency" is not allowed' "$(as_app -c "LOAD 'idempotency'")"
check_match '  but any call loads it: then it can' '^$' "$(as_app -c "$LOAD" -c "$set_it")"
check_match '    which holds in new sessions' '^2s$' "$(setting)"
check_match '    for its own database too' '^$' "$(as_app -c "$LOAD" -c "ALTER DATABASE pool SET idempotency.wait_timeout = '3s'")"
check_match '    where the value is checked' 'invalid value for parameter "idempotency.wait_timeout": "soon"' \
    "$(as_app -c "$LOAD" -c "ALTER ROLE idempotency_test_app SET idempotency.wait_timeout = 'soon'")"
check_match '  taking it back needs the library as well' 'permission denied to set parameter' "$(as_app -c 'ALTER ROLE idempotency_test_app RESET idempotency.wait_timeout')"
as_app -c "$LOAD" -c 'ALTER ROLE idempotency_test_app RESET idempotency.wait_timeout'
check_match '  and then the one of the database holds' '^3s$' "$(setting)"
run -c 'ALTER DATABASE pool RESET ALL'

run -c 'GRANT SET ON PARAMETER idempotency.wait_timeout TO idempotency_test_app'
check_match 'with SET granted on the parameter it can without the library' '^$' "$(as_app -c "$set_it")"
check_match '  which holds' '^2s$' "$(setting)"
as_app -c "ALTER ROLE idempotency_test_app RESET idempotency.wait_timeout"
run -c 'REVOKE SET ON PARAMETER idempotency.wait_timeout FROM idempotency_test_app'
run -c "ALTER ROLE idempotency_test_app SET session_preload_libraries = 'idempotency'"
check_match 'in sessions that preload the library it can' '^$' "$(as_app -c "$set_it")"
check_match '  and sees what holds before any call' '^2s$' "$(as_app -c 'SHOW idempotency.wait_timeout')"
run -c 'ALTER ROLE idempotency_test_app RESET ALL'
check_match 'a client can pass it when it connects' '^2s$' "$(PGOPTIONS='-c idempotency.wait_timeout=2s' setting)"

# ---- invalid values and misspelled names
misspelt="ALTER ROLE idempotency_test_app SET idempotency.wait_timeout = 'soon'"
check_match 'KNOWN LIMIT: a superuser who has not loaded the library may misspell it' '^$' "$(run -c "$misspelt")"
check_match '  which ends as for ever, with a warning' 'WARNING:  invalid value for parameter "idempotency.wait_timeout": "soon".*-1$' "$(setting)"
run -c 'ALTER ROLE idempotency_test_app RESET ALL'
check_match '  who has loaded it may not' 'ERROR:  invalid value for parameter' "$(run -c "LOAD 'idempotency'" -c "$misspelt" || true)"
check_match '  and nothing is set' '^-1$' "$(setting)"
check_match 'a name that is none is removed with a warning' 'invalid configuration parameter name "idempotency.wiat_timeout", removing it' \
    "$(as_app -c "SET idempotency.wiat_timeout = '2s'" -c "$LOAD")"
echo ok
