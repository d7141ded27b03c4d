#!/usr/bin/env bash
# reserve_request() and complete_request() handle a route's common case themselves, and leave every other case to the
# general functions.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

# Compatibility packages define such a function. The edition's calls must not resolve to it.
as tenant -c "CREATE FUNCTION idempotency.concat(text, anyelement) RETURNS text LANGUAGE sql AS 'SELECT \$1'"
is 'it installs' "$(install)" ''
export PGOPTIONS='-c search_path=idempotency -c statement_timeout=60s'
as postgres -c 'ALTER ROLE tenant SET track_functions = pl'
as tenant >/dev/null <<'SQL'
SELECT configure_operation('kept:v1', '{"retention": "2 hours"}'),
       configure_operation('short:v1', '{"max_key_bytes": 3}'),
       configure_operation('small:v1', '{"max_request_bytes": 20, "max_response_bytes": 20}'),
       configure_operation('busy:v1', '{"transient_statuses": [429], "wait_timeout": "0"}');
SQL

# transaction STATEMENT...: runs the statements and COMMIT, and prints the results up to the first error.
transaction() {
    local statement arguments=()
    for statement in BEGIN "$@" COMMIT; do arguments+=(-c "$statement"); done
    output tenant "${arguments[@]}"
}
# reserve KEY [OPERATION [WAIT_TIMEOUT [REQUEST]]]
reserve() { say "SELECT state FROM reserve_request('s', '${2:-a:v1}', '$1', '${4:-1}', ${3:-"'0'"})"; }
# complete KEY [OPERATION [RESPONSE [STATUS]]]
complete() { say "SELECT state FROM complete_request('s', '${2:-a:v1}', '$1', ${3:-"'7'"}, ${4:-201})"; }
GENERAL="SELECT 'general:' || count(*) FROM pg_stat_xact_user_functions
          WHERE funcname IN ('idempotency_reserve', 'idempotency_finish') AND calls > 0"
LONG="\"$(printf '%030d' 0)\""

for wait in "'0'" NULL "'1 s'"; do
    key=k${wait//\'/}
    is "a first request needs no general function, wait_timeout $wait" \
        "$(transaction "$(reserve "$key" a:v1 "$wait")" "$(complete "$key")" "$GENERAL")" 'acquired completed general:0'
done
is 'its retry is replayed, also in a read-only transaction' "$(transaction 'SET TRANSACTION READ ONLY' \
    "SELECT state, replayed, response, http_status FROM reserve_request('s', 'a:v1', 'k0', '1', '0')")" 'completed|t|7|201'
is 'both results describe the stored record' "$(transaction \
    "CREATE TEMP TABLE first AS SELECT * FROM reserve_request('s', 'kept:v1', 'k', '1', '0')" \
    "CREATE TEMP TABLE last AS SELECT * FROM complete_request('s', 'kept:v1', 'k', '7', 201)" \
    "SELECT f.replayed, l.replayed, l.response, l.http_status, l.expires_at - l.completed_at,
            (f.created_at, l.created_at, l.completed_at) = (r.created_at, r.created_at, r.completed_at)
       FROM first AS f, last AS l, find_request('s', 'kept:v1', 'k') AS r")" 'f|f|7|201|02:00:00|t'
is 'without a retention, the response does not expire' "$(transaction "$(reserve forever)" \
    "SELECT replayed, response, http_status, expires_at, completed_at >= created_at
       FROM complete_request('s', 'a:v1', 'forever', '7', 201)")" 'acquired f|7|201||t'
is "the caller's lock_timeout is restored" \
    "$(transaction "SET LOCAL lock_timeout = '7s'" "$(reserve timeout)" 'SHOW lock_timeout' "$(complete timeout)")" 'acquired 7s completed'

is 'the reservation is the current request until it is completed' "$(transaction "$(reserve current)" 'SELECT request_key FROM current_request()' \
    "$(complete current)" 'SELECT count(*) FROM current_request()' "SELECT complete_request('7')")" 'acquired current completed 0 55000'
is 'it cannot commit unfinished' "$(transaction "$(reserve open)")" 'acquired 55000'
is 'a later reservation is counted from zero' "$(transaction "$(reserve one)" "$(complete one)" "$(reserve two)" \
    "SELECT state FROM complete_request('7')")" 'acquired completed acquired completed'
is 'two open reservations are both counted' "$(transaction "$(reserve outer)" "$(reserve inner)" "$(complete outer)" \
    'SELECT request_key FROM current_request()' "SELECT state FROM complete_request('7')")" 'acquired acquired completed inner completed'
# The effect divides by zero if its completion succeeds.
is 'with a reservation open, an effect still cannot complete its own key' "$(transaction "$(reserve beside)" \
    "SELECT state FROM run_sql_once('s', 'a:v1', 'effect', '1',
                                    \$\$SELECT 1 / replayed::int FROM complete_request('s', 'a:v1', 'effect', '7')\$\$)")" 'acquired 55000'
is 'a deleted reservation cannot be completed' \
    "$(transaction "$(reserve deleted)" "DELETE FROM idempotency_record WHERE request_key = 'deleted'" "$(complete deleted)")" 'acquired 55000'

for arguments in "' ', 'a:v1', 'k', '1'" "'s', 'a', 'k', '1'" "'s', 'accept:v1', 'k', '1'" "'s', 'a:v1', '', '1'" "'s', 'a:v1', 'k', NULL" \
    "'s', 'a:v1', repeat('k', 256), '1'" "'s', 'small:v1', 'k', '$LONG'"; do
    is "rejected: reserve_request($arguments)" "$(transaction "SELECT state FROM reserve_request($arguments, '0')")" 22023
done
is "so is a key that exceeds its contract's limit" "$(transaction "$(reserve long short:v1)")" 22023
is 'so is a negative wait_timeout' "$(transaction "$(reserve k a:v1 "'-1 s'")")" 22023
for arguments in "a:v1 NULL 200" "a:v1 '7' 99" "small:v1 '$LONG' 200"; do
    read -r operation response status <<<"$arguments"
    is "rejected: complete_request with $arguments" \
        "$(transaction "$(reserve k "$operation")" "$(complete k "$operation" "$response" "$status")")" 'acquired 22023'
done
is 'a transient status is not stored' "$(transaction "$(reserve k busy:v1)" "$(complete k busy:v1 "'7'" 429)")" 'acquired 55000'

# hold KEY [OPERATION]: a prepared transaction with the name KEY holds the key.
hold() { as tenant -c "BEGIN; $(reserve "$@"); $(complete "$@"); PREPARE TRANSACTION '$1'" >/dev/null; }
# reason STATEMENT: prints the constraint name of the statement's error.
reason() { { as tenant -v VERBOSITY=verbose -c "$1" || true; } | sed -n 's/^CONSTRAINT NAME: *//p'; }
hold held busy:v1
is 'a held key is in progress' "$(reason "$(reserve held busy:v1)")" idempotency_in_progress
is "also with the contract's wait_timeout" "$(reason "$(reserve held busy:v1 NULL)")" idempotency_in_progress
as tenant -c "ROLLBACK PREPARED 'held'"

hold lost
transaction "$(reserve lost a:v1 NULL)" "$(reserve next)" "SELECT state FROM complete_request('7')" >"$WORK/lost" &
await_lock
as tenant -c "COMMIT PREPARED 'lost'"
wait
is 'a call that loses the race replays, and leaves no reservation open' "$(cat "$WORK/lost")" 'completed acquired completed'

as tenant -c "BEGIN; LOCK idempotency_record IN SHARE MODE; PREPARE TRANSACTION 'table'"
transaction "$(reserve locked)" "SELECT state FROM complete_request('7')" 'SHOW lock_timeout' >"$WORK/locked" &
await_lock "waitstart < clock_timestamp() - interval '20 ms'"
as tenant -c "COMMIT PREPARED 'table'"
wait
is 'a locked table is not a key in progress' "$(cat "$WORK/locked")" 'acquired completed 0'

# A lock timeout that fires as the lock is granted is reported later. This set_config() reports it after the insert.
as postgres <<'SQL'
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
is 'an insert that a late timeout rolls back is repeated' \
    "$(transaction "$(reserve late)" "$(complete late)" 'SELECT last_value >= 2 FROM late.calls')" 'acquired completed t'
