# shellcheck shell=bash
# What is set here is used by the scripts that source this file.
# shellcheck disable=SC2034
# Words of the scripts of this folder: installing a release, a database that it has filled, and what is
# compared. Sourced, never run. tests/harness/tiers_upgrade.sh tells what a script is given.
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
same() { # WHAT FILE FILE
    diff "$2" "$3" || fail "$1 (< wanted, > got)"
    step "$1"
}

# ---- installing ----

# replace FILE TARGET: by rename, as a package does it. Sessions that have the old file go on with it.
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

# install_earlier [LIBRARY]: the release's SQL, on today's library if no other is named.
install_earlier() {
    sed "s/^default_version = .*/default_version = '$EARLIER'/" "$TODAYS/idempotency.control" >"$WORK/control"
    replace "$WORK/control" "$SCRIPTS/idempotency.control"
    replace "$RELEASE/idempotency--$EARLIER.sql" "$SCRIPTS/idempotency--$EARLIER.sql"
    replace "${1:-$TODAYS_LIBRARY}" "$LIBRARY"
}
# install_today: what a package's update does, which leaves no script of the earlier release.
install_today() {
    local file
    replace "$TODAYS_LIBRARY" "$LIBRARY"
    rm -f "$SCRIPTS"/idempotency--*.sql
    for file in "$TODAYS"/idempotency*; do replace "$file" "$SCRIPTS/${file##*/}"; done
}

# ---- databases ----

# The roles that data.sql, the dumps and replay.sql name.
make_roles() { sql -d postgres -c 'CREATE ROLE app LOGIN' -c 'CREATE ROLE ops' -c 'CREATE ROLE viewer'; }
# make_owner: a role that is no superuser, who may act as the application.
make_owner() { sql -d postgres -c 'CREATE ROLE bank LOGIN CREATEDB' -c 'GRANT app TO bank'; }
# make_data DATABASE [OWNER]: a record of every kind, made by what is installed.
make_data() {
    sql -d postgres -c "CREATE DATABASE $1 TEMPLATE template0 OWNER ${2:-postgres}"
    PGUSER=${2:-postgres} sql -d "$1" -f "$RELEASE/data.sql" >"$WORK/data" 2>&1 || { cat "$WORK/data"; fail "no data in $1"; }
}
copy() { sql -d postgres -c "CREATE DATABASE $2 TEMPLATE $1 OWNER ${3:-postgres}"; }
version() { sql -d "$1" -c "SELECT extversion FROM pg_extension WHERE extname = 'idempotency'"; }

# replays DATABASE [ROLE]: answers as it did in the release. Once a database: it settles what is pending.
replays() {
    PGUSER=${2:-postgres} sql -v ON_ERROR_STOP=0 -d "$1" -f "$RELEASE/replay.sql" >"$WORK/replay" 2>&1
    sed -E 's/^psql:[^ ]+ //' "$WORK/replay" >"$WORK/replay.out"
    same "$1 answers as $EARLIER did" "$RELEASE/replay.out" "$WORK/replay.out"
}

# ---- a session that began before the update ----

# require_library: ends the script where the release's own library could not be built.
require_library() {
    if [ -e "${RELEASED_LIBRARY:-}" ]; then return; fi
    say "SKIPPED: no library of $EARLIER: ${RELEASED_LIBRARY:-not built}"
    exit 77
}

# open_session: a session of database live, with prepared statements.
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
# check_session WHEN WANTED: says each statement with a key that it has used and with a new one.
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
    for _ in $(seq 300); do
        if grep -qx "call $CALLS" "$WORK/answers"; then break; fi
        sleep 0.1
    done
    check "a session from before, when: $1" "$2" "$(sed "0,/^call $((CALLS - 1))\$/d;/^call $CALLS\$/,\$d" <(say 'call 0' && cat "$WORK/answers") | paste -sd ' ')"
}
FIRST='t completed|f|7 completed t completed|f|7 completed 2'
AGAIN='t completed|t|7 completed t completed|f|7 completed 2'
