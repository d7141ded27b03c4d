#!/usr/bin/env bash
# reserve_request() and complete_request() have fast paths for a transaction with one new key. These bypass the general
# functions idempotency_reserve() and idempotency_finish(), but must enforce the same rules.
# SQLSTATE 22023 is invalid_parameter_value, 55000 is object_not_in_prerequisite_state.
. tests/hosted/lib/checks.sh

# Compatibility packages define such a function. The edition's calls must not resolve to it.
run -c "CREATE FUNCTION idempotency.concat(text, anyelement) RETURNS text LANGUAGE sql AS 'SELECT \$1'"
install_edition sql
PGOPTIONS+=' -c statement_timeout=60s'
run -U postgres -c 'ALTER ROLE tenant SET track_functions = pl'
SMALL_LIMIT=20
run <<SQL
SELECT configure_operation('kept:v1', '{"retention": "2 hours"}'),
       configure_operation('short:v1', '{"max_key_bytes": 3}'),
       configure_operation('small:v1', '{"max_request_bytes": $SMALL_LIMIT, "max_response_bytes": $SMALL_LIMIT}'),
       configure_operation('busy:v1', '{"transient_statuses": [429], "wait_timeout": "0"}');
SQL

# transaction STATEMENT...: runs the statements and COMMIT, and prints the results and the SQLSTATE of an error.
transaction() { printf '%s;\n' BEGIN "$@" COMMIT | results -v VERBOSITY=sqlstate; }
# These two print a statement. WAIT_TIMEOUT and RESPONSE are SQL expressions.
# reserve KEY [OPERATION [WAIT_TIMEOUT]]
reserve() { say "SELECT state FROM reserve_request('s', '${2:-a:v1}', '$1', '1', ${3:-"'0'"})"; }
# complete KEY [OPERATION [RESPONSE [STATUS]]]
complete() { say "SELECT state FROM complete_request('s', '${2:-a:v1}', '$1', ${3:-"'7'"}, ${4:-201})"; }
COMPLETE_CURRENT="SELECT state FROM complete_request('7')"
CURRENT_KEY="SELECT 'current=' || request_key FROM current_request()"
GENERAL_CALLS="SELECT 'general=' || count(*) FROM pg_stat_xact_user_functions
    WHERE funcname IN ('idempotency_reserve', 'idempotency_finish') AND calls > 0"

# The common case, with the keys k1 to k3.
n=0
for timeout in "'0'" NULL "'1 s'"; do
    key=k$((++n))
    check "a new key with wait_timeout $timeout needs no general function" 'acquired completed general=0' \
        "$(transaction "$(reserve $key a:v1 "$timeout")" "$(complete $key)" "$GENERAL_CALLS")"
done
check 'a retry is replayed in a read-only transaction' 'state=completed replayed=t response=7 http_status=201' \
    "$(named run -1 -c 'SET TRANSACTION READ ONLY' \
        -c "SELECT state, replayed, response, http_status FROM reserve_request('s', 'a:v1', 'k1', '1', '0')")"
check 'both calls return the stored record' 'replayed=f response=7 http_status=201 kept=02:00:00 same_times=t' "$(named run -c "
    CREATE TEMP TABLE first AS SELECT * FROM reserve_request('s', 'kept:v1', 'k', '1', '0');
    CREATE TEMP TABLE last AS SELECT * FROM complete_request('s', 'kept:v1', 'k', '7', 201);
    SELECT f.replayed OR l.replayed AS replayed, l.response, l.http_status, l.expires_at - l.completed_at AS kept,
           (f.created_at, l.created_at, l.completed_at) = (r.created_at, r.created_at, r.completed_at) AS same_times
      FROM first AS f, last AS l, find_request('s', 'kept:v1', 'k') AS r")"
check 'without a retention, a key never expires' 'state=acquired replayed=f response=7 http_status=201 expires_at= in_order=t' \
    "$(named run -1 -c "$(reserve forever)" -c "
        SELECT replayed, response, http_status, expires_at, completed_at >= created_at AS in_order
          FROM complete_request('s', 'a:v1', 'forever', '7', 201)")"
check "the caller's lock_timeout is restored" 'acquired 7s completed' \
    "$(transaction "SET LOCAL lock_timeout = '7s'" "$(reserve timeout)" 'SHOW lock_timeout' "$(complete timeout)")"

# The fast paths keep track of the transaction's open reservations.
check 'a reservation is current only until it is completed' 'acquired current=k completed count=0 ERROR:  55000' \
    "$(fails transaction "$(reserve k)" "$CURRENT_KEY" "$(complete k)" \
        "SELECT 'count=' || count(*) FROM current_request()" "$COMPLETE_CURRENT")"
check 'an unfinished reservation cannot commit' 'acquired ERROR:  55000' "$(fails transaction "$(reserve open)")"
check 'the next reservation becomes current' 'acquired completed acquired completed' \
    "$(transaction "$(reserve one)" "$(complete one)" "$(reserve two)" "$COMPLETE_CURRENT")"
check 'of two reservations, the unfinished one is current' 'acquired acquired completed current=inner completed' \
    "$(transaction "$(reserve outer)" "$(reserve inner)" "$(complete outer)" "$CURRENT_KEY" "$COMPLETE_CURRENT")"
# The effect divides by zero if its completion succeeds.
check 'with a reservation open, an effect still cannot complete its own key' 'acquired ERROR:  55000' \
    "$(fails transaction "$(reserve other)" "SELECT state FROM run_sql_once('s', 'a:v1', 'effect', '1',
        \$\$SELECT 1 / replayed::int FROM complete_request('s', 'a:v1', 'effect', '7')\$\$)")"
check 'a deleted reservation cannot be completed' 'acquired ERROR:  55000' \
    "$(fails transaction "$(reserve gone)" "DELETE FROM idempotency_record WHERE request_key = 'gone'" "$(complete gone)")"

# In each call, one argument is invalid or violates the operation's contract.
LONG="to_jsonb(repeat('x',$((SMALL_LIMIT + 10))))"
DEFAULT_KEY_BYTES=255 LOWEST_STATUS=100
for arguments in "' ', 'a:v1', 'k', '1'" "'s', 'a', 'k', '1'" "'s', 'accept:v1', 'k', '1'" "'s', 'a:v1', '', '1'" \
    "'s', 'a:v1', 'k', NULL" "'s', 'a:v1', repeat('k', $((DEFAULT_KEY_BYTES + 1))), '1'" \
    "'s', 'small:v1', 'k', $LONG" "'s', 'short:v1', 'long', '1'"; do
    check "reserve_request rejects $arguments" 22023 "$(sqlstate_of run -c "SELECT reserve_request($arguments, '0')")"
done
check 'a negative wait_timeout is rejected' 22023 "$(sqlstate_of run -c "$(reserve k a:v1 "'-1 s'")")"
for arguments in "a:v1 NULL 200" "a:v1 '7' $((LOWEST_STATUS - 1))" "small:v1 $LONG 200"; do
    read -r operation response status <<<"$arguments"
    check "complete_request rejects $arguments" 'acquired ERROR:  22023' \
        "$(fails transaction "$(reserve k "$operation")" "$(complete k "$operation" "$response" "$status")")"
done
check 'a transient status is not stored' 'acquired ERROR:  55000' \
    "$(fails transaction "$(reserve k busy:v1)" "$(complete k busy:v1 "'7'" 429)")"

# A prepared transaction holds the key. A wait_timeout of NULL selects that of the contract.
prepare_transaction held "$(reserve held busy:v1); $(complete held busy:v1)"
for timeout in "'0'" NULL; do
    check "with wait_timeout $timeout, a held key is in progress" 'CONSTRAINT NAME:  idempotency_in_progress' \
        "$(fails run -v VERBOSITY=verbose -c "$(reserve held busy:v1 "$timeout")" | matching ^CONSTRAINT)"
done
run -c "ROLLBACK PREPARED 'held'"

prepare_transaction winner "$(reserve lost); $(complete lost)"
transaction "$(reserve lost a:v1 NULL)" "$(reserve next)" "$COMPLETE_CURRENT" >"$WORK/lost" &
await_lock
commit_prepared winner
wait
check 'a call that loses the race replays, and leaves no reservation open' 'completed acquired completed' "$(<"$WORK/lost")"

prepare_transaction table 'LOCK idempotency_record IN SHARE MODE'
transaction "$(reserve locked)" "$COMPLETE_CURRENT" 'SHOW lock_timeout' >"$WORK/locked" &
# A wait_timeout of 0 is a lock_timeout of 1 ms, which the call must outlast.
PAST_THE_TIMEOUT='20 ms'
await_lock "waitstart < clock_timestamp() - interval '$PAST_THE_TIMEOUT'"
commit_prepared table
wait
check 'a call waits for a locked table, and restores lock_timeout to 0' 'acquired completed 0' "$(<"$WORK/locked")"

# A lock timeout that fires as the lock is granted is reported later. This set_config() reports it after the insert,
# in its second call for lock_timeout, which restores the caller's value.
run -U postgres <<'SQL'
CREATE SCHEMA late;
CREATE SEQUENCE late.calls;
CREATE FUNCTION late.set_config(text, text, bool) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    IF $1 = 'lock_timeout' AND nextval('late.calls') = 2 THEN RAISE lock_not_available; END IF;
    RETURN pg_catalog.set_config($1, $2, $3);
END $$;
GRANT USAGE ON SCHEMA late TO tenant;
GRANT USAGE, SELECT ON SEQUENCE late.calls TO tenant;
ALTER FUNCTION reserve_request SET search_path = late, pg_catalog, idempotency;
SQL
check 'an insert that a late timeout rolls back is retried' 'acquired completed timed_out=true' \
    "$(transaction "$(reserve late)" "$(complete late)" "SELECT 'timed_out=' || (last_value >= 2) FROM late.calls")"
