#!/usr/bin/env bash
# Shows that retries of a held key can exhaust a connection pool unless wait_timeout is set. Then checks who can set
# wait_timeout for a role or database, before and after the library is loaded. The tests cover both the restrictions
# that PostgreSQL imposes and their workarounds.
. tests/harness/scenario.sh
. tests/harness/session.sh
POOL_SIZE=4
# One connection holds a key, and retries use all the others.
RETRIES=$((POOL_SIZE - 1))

# The role app owns the database. Its connection limit simulates a pool.
sql -c "CREATE ROLE app LOGIN CONNECTION LIMIT $POOL_SIZE"
new_database pool app
sql >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 1000), (2, 1000);
SELECT grant_idempotency('app', 'use', scopes => '{*}');
SQL
as_app() { run -U app "$@"; }
# app_sessions [CONDITION]: counts the role's sessions.
app_sessions() { run -c "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND ${1:-true}"; }
HELD_DEBIT="SELECT debit_once(1, 'held', 1)"
OTHER_DEBIT="SELECT debit_once(2, 'other', 1)"

# The retries wait for the held key until they are terminated.
check_waiting_retries_exhaust_the_pool() {
    for ((n = 1; n <= RETRIES; n++)); do fails as_app -c "$HELD_DEBIT" >/dev/null & done
    wait_for "$RETRIES" app_sessions "wait_event = 'transactionid'"
    check_match 'waiting retries leave no connection for another key' 'too many connections for role' \
        "$(fails as_app -c "$OTHER_DEBIT")"
    sql -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE usename = 'app' AND wait_event = 'transactionid'" >/dev/null
    wait_for 1 app_sessions
}

check_timeouts_release_the_connections() {
    retry_pids=()
    for ((n = 1; n <= RETRIES; n++)); do
        PGOPTIONS='-c idempotency.wait_timeout=200ms' \
            fails as_app -v VERBOSITY=verbose -c "$HELD_DEBIT" >"$WORK/retry$n" &
        retry_pids+=($!)
    done
    wait "${retry_pids[@]}"
    wait_for 1 app_sessions
    for ((n = 1; n <= RETRIES; n++)); do
        check_match "retry $n times out with lock_not_available" '^ERROR:  55P03: .*idempotency_in_progress' \
            "$(cat "$WORK/retry$n")"
    done
    check 'after the timeouts, a call with another key succeeds' '{"balance": 999}' "$(as_app -c "$OTHER_DEBIT")"
}

check_retry_after_the_commit() {
    wait_for 0 app_sessions
    sql -c 'ALTER ROLE app CONNECTION LIMIT -1'
    check 'after the holder commits, a retry returns its response' '{"balance": 999}' "$(as_app -c "$HELD_DEBIT")"
}

# Any call loads the library. This one prints nothing.
as_app_with_library() { as_app -c 'SELECT * FROM current_request()' "$@"; }
timeout_of_new_session() { as_app_with_library -c 'SHOW idempotency.wait_timeout'; }
SET_FOR_ROLE="ALTER ROLE app SET idempotency.wait_timeout = '2s'"
SET_FOR_DATABASE="ALTER DATABASE pool SET idempotency.wait_timeout = '3s'"
SET_INVALID="ALTER ROLE app SET idempotency.wait_timeout = 'soon'"
RESET_FOR_ROLE='ALTER ROLE app RESET idempotency.wait_timeout'
DENIED='permission denied to set parameter'
INVALID='invalid value for parameter "idempotency.wait_timeout": "soon"'

# Until the library is loaded, PostgreSQL does not know that any user may change the setting.
check_role_cannot_set_without_the_library() {
    check_match 'without the library, a role cannot set its timeout' "$DENIED" "$(fails as_app -c "$SET_FOR_ROLE")"
    check_match "without the library, a role cannot set its database's timeout" "$DENIED" \
        "$(fails as_app -c "$SET_FOR_DATABASE")"
    check_match 'a role cannot use LOAD' 'access to library "idempotency" is not allowed' \
        "$(fails as_app -c "LOAD 'idempotency'")"
}

# Workaround: the role makes a call first.
check_role_can_set_after_a_call() {
    check 'with the library, a role can set its timeout' '' "$(as_app_with_library -c "$SET_FOR_ROLE")"
    check "a new session has the role's timeout" 2s "$(timeout_of_new_session)"
    check "with the library, a role can set its database's timeout" '' \
        "$(as_app_with_library -c "$SET_FOR_DATABASE")"
    check_match 'with the library, a role cannot set an invalid timeout' "$INVALID" \
        "$(fails as_app_with_library -c "$SET_INVALID")"
    check_match 'without the library, a role cannot reset its timeout' "$DENIED" "$(fails as_app -c "$RESET_FOR_ROLE")"
    as_app_with_library -c "$RESET_FOR_ROLE"
    check "after a reset, a new session has the database's timeout" 3s "$(timeout_of_new_session)"
    sql -c 'ALTER DATABASE pool RESET ALL'
}

# Workaround: a superuser grants the SET privilege.
check_role_can_set_with_the_privilege() {
    sql -c 'GRANT SET ON PARAMETER idempotency.wait_timeout TO app'
    check 'with the SET privilege, a role can set its timeout without the library' '' "$(as_app -c "$SET_FOR_ROLE")"
    check 'a timeout set with the SET privilege takes effect' 2s "$(timeout_of_new_session)"
    as_app -c "$RESET_FOR_ROLE"
    sql -c 'REVOKE SET ON PARAMETER idempotency.wait_timeout FROM app'
}

# Workarounds: the role's sessions preload the library, or the client passes an option.
check_preloading_and_connection_option() {
    sql -c "ALTER ROLE app SET session_preload_libraries = 'idempotency'"
    check 'with preloading, a role can set its timeout' '' "$(as_app -c "$SET_FOR_ROLE")"
    check 'with preloading, the timeout is visible before any call' 2s "$(as_app -c 'SHOW idempotency.wait_timeout')"
    sql -c 'ALTER ROLE app RESET ALL'
    check 'a connection option sets the timeout' 2s \
        "$(PGOPTIONS='-c idempotency.wait_timeout=2s' timeout_of_new_session)"
}

# Only the library detects invalid values and misspelled names. The default, -1, waits indefinitely.
check_invalid_settings() {
    check 'KNOWN LIMIT: without the library, a superuser can set an invalid timeout' '' "$(run -c "$SET_INVALID")"
    check_match 'an invalid timeout falls back to the default with a warning' "WARNING:  $INVALID.*-1$" \
        "$(timeout_of_new_session)"
    sql -c 'ALTER ROLE app RESET ALL'
    check_match 'with the library, a superuser cannot set an invalid timeout' "ERROR:  $INVALID" \
        "$(fails run -c "LOAD 'idempotency'" -c "$SET_INVALID")"
    check 'a rejected timeout leaves the default in place' -1 "$(timeout_of_new_session)"
    check_match 'the first call removes a misspelled setting with a warning' \
        'invalid configuration parameter name "idempotency.wiat_timeout", removing it' \
        "$(as_app -c "SET idempotency.wiat_timeout = '2s'" -c 'SELECT current_request()')"
}

open_session -U app
in_session "BEGIN; $HELD_DEBIT"
check_waiting_retries_exhaust_the_pool
check_timeouts_release_the_connections
in_session COMMIT
close_session
check_retry_after_the_commit

check_role_cannot_set_without_the_library
check_role_can_set_after_a_call
check_role_can_set_with_the_privilege
check_preloading_and_connection_option
check_invalid_settings
