# shellcheck shell=bash
# What is set here is used by the scripts that source this file.
# shellcheck disable=SC2034
# A controlled environment, clean-up at exit and locks, for scripts that run servers. Sourced by bash.

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd -P)
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/base.sh"
RESULTS=$TARGET/results
read -r -a ALL_VERSIONS <<<"$SUPPORTED_VERSIONS"

# A library of the user's own environment must not decide a test: no psql settings, no backtraces
# in DETAIL, no translated messages.
unset RUST_BACKTRACE PGHOSTADDR PGPASSWORD PGPASSFILE PGSERVICE PGSERVICEFILE PGOPTIONS PGAPPNAME \
    PGSSLMODE PGCLIENTENCODING PGDATA PSQLRC
# Scripts of tests/life source this file too, and were given a server.
[ -n "${HARNESS_CLUSTER:-}" ] || unset PGHOST PGPORT PGUSER PGDATABASE
export LC_ALL=C.UTF-8 PGTZ=UTC

# What to run at exit, last registered first. Commands are words without quoting needs.
CLEANUPS=()
on_exit() { CLEANUPS+=("$*"); }
run_cleanups() {
    local status=$? i
    trap - EXIT INT TERM HUP
    set +e
    for ((i = ${#CLEANUPS[@]} - 1; i >= 0; i--)); do
        ${CLEANUPS[i]}
    done
    exit "$status"
}
# For this shell: one in the background has none of its parent's traps.
arm_traps() {
    trap run_cleanups EXIT
    # A signal becomes an exit, so that the one trap above cleans up.
    trap 'exit 130' INT
    trap 'exit 143' TERM
    trap 'exit 129' HUP
}
arm_traps

# locked NAME COMMAND...: one at a time, where tiers that run side by side would make the same thing.
locked() {
    local lock=$TARGET/.$1.lock
    shift
    (flock 8 && "$@" 8>&-) 8>"$lock"
}

# The unprivileged user that servers run as when we are root, which Postgres refuses.
SERVER_USER=nobody
as_server_user() {
    if is_root; then
        setpriv --reuid "$(id -u "$SERVER_USER")" --regid "$(id -g "$SERVER_USER")" \
            --clear-groups -- "$@"
    else
        "$@"
    fi
}

# Seconds since the epoch with milliseconds, and the seconds between then and now.
now() { date +%s.%N; }
since() { awk -v a="$1" -v b="$(now)" 'BEGIN { printf "%.1f", b - a }'; }
