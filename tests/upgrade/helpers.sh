# shellcheck shell=bash
# The variables set here are used by the scripts that source this file.
# shellcheck disable=SC2034
# Helpers for the scripts in this folder, which source this file. They install a release, create its data and compare
# results. Each script runs once per release, on a dedicated server, and receives these variables:
#
#   RELEASE            the release's folder
#   TODAY              the pg_config of the server that has the current extension
#   INSTALLATION       the pg_config of the script's copy of that server, without any of the extension's files
#   LATER              the pg_config of pg_upgrade's target: UPGRADE_TO, the run's newest version, or the copy
#   RELEASED_LIBRARY   the path of the release's library, or the reason why it could not be built
set -euo pipefail
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
for library in common cluster; do
    # shellcheck source=/dev/null
    . "$HERE/../../scripts/lib/$library.sh"
done
: "${RELEASE:?}" "${TODAY:?}" "${INSTALLATION:?}"
EARLIER=${RELEASE##*/}
WORK=$(mktemp -d)
on_exit rm -rf "$WORK"

step() { printf -- '- %s\n' "$*"; }
fail() {
    printf 'FAILED: %s\n' "$*"
    exit 1
}
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
same() { # DESCRIPTION EXPECTED_FILE ACTUAL_FILE
    diff "$2" "$3" || fail "$1 (< wanted, > got)"
    step "$1"
}

# ---- installing ----

# replace FILE TARGET: installs FILE by rename, as package managers do, so that running sessions keep the old file.
replace() {
    cp "$1" "$2.new"
    chmod a+r "$2.new"
    mv "$2.new" "$2"
}
SCRIPTS=$("$INSTALLATION" --sharedir)/extension
LIBRARY=$("$INSTALLATION" --pkglibdir)/idempotency.so
TODAYS=$("$TODAY" --sharedir)/extension
TODAYS_LIBRARY=$("$TODAY" --pkglibdir)/idempotency.so
CURRENT=$(sed -n "s/^default_version = '\(.*\)'/\1/p" "$TODAYS/idempotency.control")

# install_earlier [LIBRARY]: installs the release's SQL with LIBRARY, by default the current library.
install_earlier() {
    sed "s/^default_version = .*/default_version = '$EARLIER'/" "$TODAYS/idempotency.control" >"$WORK/control"
    replace "$WORK/control" "$SCRIPTS/idempotency.control"
    replace "$RELEASE/idempotency--$EARLIER.sql" "$SCRIPTS/idempotency--$EARLIER.sql"
    replace "${1:-$TODAYS_LIBRARY}" "$LIBRARY"
}
# install_today: installs the current version. Like 'make install', it removes no file.
install_today() {
    local file
    replace "$TODAYS_LIBRARY" "$LIBRARY"
    for file in "$TODAYS"/idempotency*; do replace "$file" "$SCRIPTS/${file##*/}"; done
}

# ---- databases ----

# Creates the roles that data.sql, replay.sql and the dumps refer to.
make_roles() { sql -d postgres -c 'CREATE ROLE app LOGIN' -c 'CREATE ROLE ops' -c 'CREATE ROLE viewer'; }
# Creates the owner role 'bank', which is not a superuser and is a member of the application's role.
make_owner() { sql -d postgres -c 'CREATE ROLE bank LOGIN CREATEDB' -c 'GRANT app TO bank'; }
# make_data DATABASE [OWNER]: creates a database with the installed version, and a record of every kind.
make_data() {
    sql -d postgres -c "CREATE DATABASE $1 TEMPLATE template0 OWNER ${2:-postgres}"
    PGUSER=${2:-postgres} sql -d "$1" -f "$RELEASE/data.sql" >"$WORK/data" 2>&1 || { cat "$WORK/data"; fail "no data in $1"; }
}
copy() { sql -d postgres -c "CREATE DATABASE $2 TEMPLATE $1 OWNER ${3:-postgres}"; }
version() { sql -d "$1" -c "SELECT extversion FROM pg_extension WHERE extname = 'idempotency'"; }
# update_and_sync DATABASE: updates as the manual describes.
update_and_sync() {
    sql -d "$1" -1 -c "SET LOCAL lock_timeout = '30s'" -c 'ALTER EXTENSION idempotency UPDATE' \
        -c 'SELECT idempotency_sync_grants()' >/dev/null
}

# replays DATABASE [ROLE]: checks that retries return the same results as in the release. Run it only once per database,
# because it also settles pending records.
replays() {
    PGUSER=${2:-postgres} sql -v ON_ERROR_STOP=0 -d "$1" -f "$RELEASE/replay.sql" >"$WORK/replay" 2>&1
    sed -E 's/^psql:[^ ]+ //' "$WORK/replay" >"$WORK/replay.out"
    same "$1 answers as $EARLIER did" "$RELEASE/replay.out" "$WORK/replay.out"
}

# finish DATABASE...: ends each test. Checks that these databases survive a dump and restore by their owners with the
# same privileges, and then that every role can be dropped as docs/permissions.md describes.
finish() {
    local database owner roles
    for database in "$@"; do
        owner=$(sql -d "$database" -c "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = '$database'")
        sql -d postgres -c "CREATE DATABASE ${database}_restored TEMPLATE template0 OWNER $owner"
        PGUSER=$owner "$CLUSTER_BIN/pg_dump" -Fc -d "$database" |
            PGUSER=$owner "$CLUSTER_BIN/pg_restore" --exit-on-error -d "${database}_restored"
        check "$database: a restore has the same privileges" "$(privileges "$database")" "$(privileges "${database}_restored")"
    done
    roles=$(sql -d postgres -c "SELECT string_agg(oid::regrole::text, ', ') FROM pg_roles WHERE oid >= 16384")
    for database in $(sql -d postgres -c "SELECT datname FROM pg_database WHERE oid >= 16384"); do
        sql -d "$database" >/dev/null <<SQL
SELECT format('SET ROLE %s', c.relowner::regrole),
       format('SELECT %s.revoke_idempotency(role::regrole, NULL::text) FROM (SELECT DISTINCT role FROM %s) AS g',
              c.relnamespace::regnamespace, c.oid::regclass), 'RESET ROLE'
  FROM pg_class AS c WHERE c.relname = 'idempotency_grant' \\gexec
REASSIGN OWNED BY $roles TO postgres;
DROP OWNED BY $roles;
SQL
    done
    check 'every role can be dropped' '' "$(sql -d postgres -c "DROP ROLE $roles" 2>&1)"
    echo ok
}
# Prints the roles that may use each function and view.
privileges() {
    sql -d "$1" -c "SELECT DISTINCT o.privilege, a.grantee::regrole::text, a.is_grantable
        FROM idempotency_object() AS o, aclexplode(o.acl) AS a ORDER BY 1, 2, 3"
}

# ---- a session that began before the update ----

# Skips the test if the release's library could not be built.
require_library() {
    if [ -e "${RELEASED_LIBRARY:-}" ]; then return; fi
    say "SKIPPED: no library of $EARLIER: ${RELEASED_LIBRARY:-not built}"
    exit 77
}

# Opens a persistent session in the database 'live', and prepares its statements.
open_session() {
    mkfifo "$WORK/session"
    "$PSQL" -X -q -A -t -d live -f "$WORK/session" >"$WORK/answers" 2>&1 &
    exec 7>"$WORK/session"
    cat >&7 <<'SQL'
PREPARE debit AS SELECT debit_once(1, $1, 1) IS NOT NULL;
PREPARE run AS SELECT state, replayed, response FROM run_sql_once('shop', 'live:v1', $1, '{}', 'SELECT 7');
PREPARE find AS SELECT state FROM find_request('shop', 'live:v1', $1);
PREPARE attempt AS SELECT state FROM find_attempt('shop', 'charge:v1', 'a-done');
PREPARE keys AS SELECT count(*) FROM idempotency_keys WHERE request_key = $1;
SQL
}
# check_session WHEN EXPECTED: executes the session's prepared statements with a reused key and with a new key.
CALLS=0
check_session() {
    CALLS=$((CALLS + 1))
    cat >&7 <<SQL
EXECUTE debit('live');
EXECUTE run('live');
EXECUTE find('live');
EXECUTE debit('live $CALLS');
EXECUTE run('live $CALLS');
EXECUTE attempt;
EXECUTE keys('live');
\echo call $CALLS
SQL
    wait_for "call $CALLS" grep -x "call $CALLS" "$WORK/answers"
    check "a session from before, when: $1" "$2" "$(sed "0,/^call $((CALLS - 1))\$/d;/^call $CALLS\$/,\$d" <(say 'call 0' && cat "$WORK/answers") | paste -sd ' ')"
}
FIRST='t completed|f|7 completed t completed|f|7 completed 2'
AGAIN='t completed|t|7 completed t completed|f|7 completed 2'
