#!/usr/bin/env bash
# Runs ALTER EXTENSION UPDATE as a superuser and as an unprivileged owner. Afterwards, the catalogs must match a new
# installation, including comments and grants, and every retry must return its original result.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
# shellcheck source=/dev/null
. "$HERE/lib/owner.sh"
make_roles
make_owner
# make_empty DATABASE: creates a database with the extension in a schema whose name needs quoting, and no data.
make_empty() {
    sql -d postgres -c "CREATE DATABASE $1 TEMPLATE template0"
    sql -d "$1" -c 'CREATE SCHEMA "Its own"' -c 'CREATE EXTENSION idempotency SCHEMA "Its own"'
}
install_earlier
make_data by_superuser
make_data by_owner bank
copy by_owner for_owner bank
copy by_owner edited bank
copy by_superuser in_use
copy by_superuser read
copy by_superuser importing
copy by_superuser in_steps
make_empty elsewhere
make_empty changed
sql -d changed <<'SQL'
SET search_path = "Its own";
ALTER TABLE account DROP CONSTRAINT account_balance_check;
ALTER TABLE idempotency_record RENAME TO unpartitioned;
CREATE TABLE idempotency_record (LIKE unpartitioned INCLUDING DEFAULTS, PRIMARY KEY (scope, operation, request_key)) PARTITION BY HASH (scope);
SQL
install_today
make_data fresh_superuser
make_data fresh_owner bank
make_empty fresh_elsewhere

update() { # DATABASE UPDATING_ROLE OWNER
    # Default privileges must not apply to the objects that the update creates.
    sql -d "$1" -c 'ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO viewer' -c 'ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO viewer'
    if [ "$1" != elsewhere ]; then as_roles "$1" >"$WORK/roles"; fi
    PGUSER=$2 sql -d "$1" -c 'ALTER EXTENSION idempotency UPDATE'
    check "$1: updated" "$CURRENT" "$(version "$1")"
    sql -d "$1" -c 'ALTER DEFAULT PRIVILEGES REVOKE ALL ON FUNCTIONS FROM viewer' -c 'ALTER DEFAULT PRIVILEGES REVOKE ALL ON TABLES FROM viewer'
    if [ "$1" != elsewhere ]; then
        check "$1: each role can do what it could" "$(cat "$WORK/roles")" "$(as_roles "$1")"
        check "$1: the owner is asked to give them the rest" 'SELECT public.idempotency_sync_grants();' \
            "$(PGUSER=$3 sql -d "$1" -c 'SELECT next_statement FROM verify_idempotency()')"
    fi
    PGUSER=$3 sql -d "$1" <<<"SELECT format('SELECT %s.idempotency_sync_grants()', extnamespace::regnamespace) FROM pg_extension WHERE extname = 'idempotency' \\gexec" >/dev/null
}
# Prints what each role gets from functions and views. Excludes the retried attempt, which 0.2.0 wrongly omitted from
# idempotency_attention. idempotency_metrics calls a function that is new in 0.4.0, and needs the new grants.
as_roles() { # DATABASE
    if [[ $EARLIER != 0.[123].0 ]]; then sql -d "$1" -c 'SET ROLE ops' -c 'SELECT count(*) FROM idempotency_metrics'; fi
    sql -d "$1" <<'SQL'
SET ROLE app;
SELECT debit_once(1, 'checkout-42', 100);
SET ROLE ops;
SELECT (SELECT count(*) FROM idempotency_keys), (SELECT count(*) FROM idempotency_attention WHERE request_key IS DISTINCT FROM 'a-retried'),
       (SELECT count(*) FROM idempotency_operations), (SELECT count(*) FROM explain_request('shop', 'plain:v1', 'p-1'));
SQL
}
same_catalogs() { # FRESH UPDATED
    sql -d "$1" -f "$HERE/catalogs.sql" >"$WORK/fresh"
    sql -d "$2" -f "$HERE/catalogs.sql" >"$WORK/updated"
    same "$2: the catalogs are those of a fresh installation" "$WORK/fresh" "$WORK/updated"
}
# The superuser's name contains a quote, which the server rejects when it substitutes @extowner@.
sql -d postgres -c "CREATE ROLE \"dba's\" LOGIN SUPERUSER"
update elsewhere "dba's" postgres
same_catalogs fresh_elsewhere elsewhere
update by_superuser postgres postgres
same_catalogs fresh_superuser by_superuser
replays by_superuser
update by_owner bank bank
same_catalogs fresh_owner by_owner
replays by_owner bank
# Updates a database whose owner has altered the extension's tables. An added column in operation_contract conflicts
# only with the update to 0.3.0, which adds columns to that table.
if [[ $(version changed) == 0.[12].0 ]]; then
    sql -d changed -c 'ALTER TABLE "Its own".operation_contract ADD COLUMN note text'
    check 'changed: an added contract column is reported' 1 \
        "$(sql -d changed -c 'ALTER EXTENSION idempotency UPDATE' 2>&1 | grep -c '^HINT: *Move added columns')"
    sql -d changed -c 'ALTER TABLE "Its own".operation_contract DROP COLUMN note'
else
    sql -d changed -c 'ALTER TABLE "Its own".operation_contract ADD COLUMN note text'
fi
sql -d changed -c 'ALTER EXTENSION idempotency UPDATE'
check 'changed: updated' "$CURRENT" "$(version changed)"
check '  and contracts can be defined' '9 days' "$(sql -d changed -c 'SET search_path = "Its own"' \
    -c "SELECT define_operation('a:v1', retention => '9 days')" -c 'SELECT retention FROM operation_contract' | xargs)"
# A superuser can update an extension that another role owns.
update for_owner postgres bank
same_catalogs fresh_owner for_owner
replays for_owner bank

# A transaction makes a call before the update, and commits while the update is waiting for it, or after it. It stays
# open long enough that the extension must record a late commit.
cat >"$WORK/open" <<'SQL'
BEGIN;
SELECT debit_once(1, 'open', 1);
DO $$ BEGIN
    FOR n IN 1..300 LOOP
        EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE NOT granted)
            OR EXISTS (SELECT FROM pg_available_extensions WHERE name = 'idempotency' AND installed_version = default_version);
        PERFORM pg_sleep(0.1);
    END LOOP;
    PERFORM pg_sleep(1.1);
END $$;
COMMIT;
SQL
PGUSER=app sql -d in_use -f "$WORK/open" >"$WORK/opened" 2>&1 &
await in_use "wait_event = 'PgSleep'"
sql -d in_use -c 'ALTER EXTENSION idempotency UPDATE'
wait $! || fail "a call that was open has failed: $(cat "$WORK/opened")"
check 'a call that was open when the update began has committed' "$CURRENT completed" \
    "$(version in_use) $(sql -d in_use -c "SELECT state FROM find_request('1', 'debit:v1', 'open')")"

# A transaction that has read a view takes an exclusive lock on a table while the update waits for it.
cat >"$WORK/reader" <<'SQL'
BEGIN;
SELECT count(*) FROM idempotency_keys;
DO $$ BEGIN
    FOR n IN 1..300 LOOP
        EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE NOT granted)
            OR EXISTS (SELECT FROM pg_available_extensions WHERE name = 'idempotency' AND installed_version = default_version);
        PERFORM pg_sleep(0.1);
    END LOOP;
END $$;
SELECT rename_subscriber('a', 'b');
COMMIT;
SQL
# The update from 0.1.0 does not retry its locks.
if [ "$EARLIER" != 0.1.0 ]; then
    sql -d read -f "$WORK/reader" >"$WORK/read" 2>&1 &
    await read "wait_event = 'PgSleep'"
    sql -d read -c 'ALTER EXTENSION idempotency UPDATE'
    wait $! || fail "a reader has failed: $(cat "$WORK/read")"
    step 'the update does not deadlock with a reader that locks a table'
fi

# A step of an update cannot release the locks of earlier steps, so it could deadlock if it waited for another relation.
# late_locks NEXT_VERSION: prints the existing tables and views whose use is blocked only by the steps after the first.
late_locks() {
    sql -d in_steps -v next="$1" <<'SQL'
BEGIN;
CREATE TEMP VIEW blocked AS SELECT relation, mode FROM pg_locks
    WHERE pid = pg_backend_pid()
      AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock');
CREATE TEMP TABLE free AS SELECT oid FROM pg_class
    WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'v');
ALTER EXTENSION idempotency UPDATE TO :'next';
DELETE FROM free USING blocked WHERE oid = relation AND mode = 'AccessExclusiveLock';
ALTER EXTENSION idempotency UPDATE;
SELECT DISTINCT oid::regclass FROM free JOIN blocked ON oid = relation;
ROLLBACK;
SQL
}
# continues STATEMENT: a transaction with an open call runs STATEMENT while the update waits for it. Both must succeed.
continues() {
    copy in_steps continued
    sql -d continued -1 -c "SELECT debit_once(1, 'open', 1)" -c "DO \$\$ BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END \$\$" \
        -c "$1" >"$WORK/continued" 2>&1 &
    await continued "wait_event = 'PgSleep'"
    sql -d continued -c 'ALTER EXTENSION idempotency UPDATE'
    wait $! || fail "a transaction with an open call has failed: $(cat "$WORK/continued")"
    step "the update does not deadlock with an open call that continues with $1"
    sql -d postgres -c 'DROP DATABASE continued'
}
if [ "$EARLIER" = 0.3.0 ]; then
    continues "SELECT state FROM begin_attempt('shop', 'charge:v1', 'open', '{}')"
    continues 'SELECT count(*) FROM idempotency_attention'
    for next in $(sql -d in_steps -c "SELECT unnest(trim_array((string_to_array(path, '--'))[2:], 1))
        FROM pg_extension_update_paths('idempotency') WHERE source = '$EARLIER' AND target = '$CURRENT'"); do
        locks=$(late_locks "$next")
        check "the step to $next takes the locks of all later steps" '' "$locks"
        sql -d in_steps -c "ALTER EXTENSION idempotency UPDATE TO '$next'"
    done
fi

# An import starts before the update commits, and then calls the new internal functions. It may fail, but as a whole.
IMPORT="SELECT import_messages('late', 'SELECT n, now() FROM generate_series(1, 2) AS n')"
IMPORTED="SELECT count(*) FROM accepted_message WHERE subscriber = 'late'"
sql -d importing -1 -c 'ALTER EXTENSION idempotency UPDATE' -c 'LOCK TABLE accepted_message' -c "DO \$\$ BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.1); END LOOP; END \$\$" &
await importing "wait_event = 'PgSleep'"
if ! sql -d importing -c "$IMPORT" >/dev/null 2>&1; then
    check 'an import that failed during the update stored nothing' 0 "$(sql -d importing -c "$IMPORTED")"
    sql -d importing -c "$IMPORT" >/dev/null
fi
wait $!
check 'an import during the update completes, at the latest when it is run again' 2 "$(sql -d importing -c "$IMPORTED")"

# The released update to 0.4.0 made one of two readers undroppable, on PostgreSQL 17 and later.
if [ "$EARLIER" = 0.3.0 ]; then
    cat "$TODAYS/idempotency--0.3.0--0.4.0.sql" "$HERE/0.4.0/catalog_edit.sql" >"$WORK/released.sql"
    replace "$WORK/released.sql" "$SCRIPTS/idempotency--0.3.0--0.4.0.sql"
    PGUSER=bank sql -d edited -c "ALTER EXTENSION idempotency UPDATE TO '0.4.0'"
    check 'edited: a reader has a dependency without an initial privilege' $((MAJOR >= 17)) "$(sql -d edited -c "
        SELECT count(*) FROM pg_shdepend WHERE deptype = 'i' AND refobjid IN ('ops'::regrole, 'viewer'::regrole)")"
fi
PGUSER=bank update_and_sync edited
same_catalogs fresh_owner edited
finish by_superuser by_owner for_owner edited
