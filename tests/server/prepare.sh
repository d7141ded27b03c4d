# shellcheck shell=bash
# Builds the server with assertions, and installs the extension into it. Sets PG_CONFIG and related variables.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=/dev/null
. tests/harness/library.sh

PG_CONFIG=$(scripts/assert_server.sh --pg 18 | tail -n 1)
PREFIX=${PG_CONFIG%/bin/pg_config}
[ -e "$PREFIX/valgrind.supp" ] || die "this server was built without PostgreSQL's test files: remove $PREFIX"
choose_servers --pg-config "$PG_CONFIG"
servers_setup
select_server 18
(lock_tree && install_extension "$PG_CONFIG")
