# shellcheck shell=bash
# The start of every shell test: the assertions, the functions for servers, and the temporary directory WORK.
# Tests run in the project's root. Use on_exit for clean-up, because a trap would replace that of common.sh.

# This directive keeps shellcheck from analyzing the libraries again for each test.
# shellcheck source=/dev/null
{
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"
    . "$ROOT/scripts/lib/cluster.sh"
    . "$ROOT/tests/harness/assertions.sh"
}
# The path is short enough for a socket.
WORK=$(mktemp -d /tmp/idem.XXXXXX)
on_exit rm -rf "$WORK"

# run PSQL_ARGUMENT...: runs psql in PGDATABASE, and fails at the first error. Unlike 'sql', it prints errors and
# warnings with the results, so that a check notices them. If "$(run ...)" fails, the error is in the server log.
run() { sql "$@" 2>&1; }
# named COMMAND...: prints the results of a psql command, such as 'run -c ...', as 'column=value column=value'.
named() { "$@" --expanded --field-separator = | matching . | paste -sd ' '; }
# sqlstate_of COMMAND...: prints the SQLSTATE with which a psql command, such as 'run -c ...', must fail.
sqlstate_of() { fails "$@" -v VERBOSITY=sqlstate | grep 'ERROR:  ' | sed 's/.*ERROR:  //'; }
# new_database NAME [OWNER]: creates an empty database, and makes it the default.
new_database() {
    sql -d postgres -c "CREATE DATABASE $1 TEMPLATE template0 OWNER ${2:-postgres}"
    export PGDATABASE=$1
}
# restart_server SHUTDOWN_MODE: also starts a server that was killed. The mode 'immediate' simulates a crash.
restart_server() { cluster_ctl restart -m "$1" -w -t 60 --log "$CLUSTER/server.log"; }
