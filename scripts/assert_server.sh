#!/usr/bin/env bash
# Builds PostgreSQL with assertions from Debian's source package, for 'make test PG_CONFIG=...'. The assertions detect
# misuse of server functions that would otherwise go unnoticed. USE_VALGRIND lets Valgrind see into memory contexts.
#
#   scripts/assert_server.sh [--pg 18|17|15] [FOLDER]
#
# The server is installed into FOLDER, by default target/assert/N. The build takes a few minutes on two cores, and is
# skipped if FOLDER already has a pg_config. The last line of output is the path of that pg_config.
#
# PostgreSQL 18 and 15 are also patched with tests/injection/server-N.patch, which adds the error injection settings
# that tests/injection/run uses. They are disabled by default.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup server; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

choose_servers --pg "${ALL_VERSIONS[0]}" "$@"
MAJOR=${VERSIONS[0]}
if [ ${#VERSIONS[@]} -ne 1 ] || [ -z "$(debian_suite "$MAJOR")" ]; then die "choose one of 15, 17 and 18, for which Debian has source packages"; fi
FOLDER=${REST[0]:-$TARGET/assert/$MAJOR}

if [ -x "$FOLDER/bin/pg_config" ]; then
    say "$FOLDER/bin/pg_config"
    exit
fi
have apt-get || die "this needs Debian's apt-get"

# shellcheck disable=SC2046
setup_tools $(source_build_packages) $(have_header valgrind/memcheck.h || say valgrind)
say "building PostgreSQL $MAJOR with assertions"
SERVER_PATCH=$ROOT/tests/injection/server-$MAJOR.patch logged "assert-$MAJOR" \
    server_from_source "$MAJOR" "$FOLDER" --enable-cassert --enable-debug CFLAGS='-O1 -g' CPPFLAGS=-DUSE_VALGRIND
chmod -R a+rX "$FOLDER"
as_server_user test -x "$FOLDER/bin/postgres" ||
    say "user '$(as_server_user id -un)', which runs the test servers, cannot access $FOLDER: choose another directory"
say "$FOLDER/bin/pg_config"
