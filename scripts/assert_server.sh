#!/usr/bin/env bash
# Builds a PostgreSQL with assertions from Debian's source package, for 'make test PG_CONFIG=...': the server
# then stops at what would otherwise be a silent misuse of its functions.
#
#   scripts/assert_server.sh [--pg 18|17|15] [FOLDER]
#
# It is installed into FOLDER, target/assert/N if none is given; some minutes on two cores. The last line
# printed is the path of its pg_config. A folder that has one is left as it is.
#
# 18 gets the patch tests/injection/server-18.patch too: settings that make it raise an error at a chosen place, for
# tests/injection/run. By default they do nothing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup server; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

choose_servers --pg "${ALL_VERSIONS[0]}" "$@"
MAJOR=${VERSIONS[0]}
if [ ${#VERSIONS[@]} -ne 1 ] || [ -z "$(debian_suite "$MAJOR")" ]; then die "Debian has the sources of 15, 17 and 18"; fi
FOLDER=${REST[0]:-$TARGET/assert/$MAJOR}

if [ -x "$FOLDER/bin/pg_config" ]; then
    say "$FOLDER/bin/pg_config"
    exit
fi
have apt-get || die "this needs Debian's apt-get"

# shellcheck disable=SC2046
setup_tools $(source_build_packages)
say "building PostgreSQL $MAJOR with assertions"
SERVER_PATCH=$ROOT/tests/injection/server-$MAJOR.patch logged "assert-$MAJOR" \
    server_from_source "$MAJOR" "$FOLDER" --enable-cassert --enable-debug CFLAGS='-O1 -g'
chmod -R a+rX "$FOLDER"
as_server_user test -x "$FOLDER/bin/postgres" ||
    say "user '$(as_server_user id -un)', who runs the servers of the tests, cannot enter $FOLDER: name another folder"
say "$FOLDER/bin/pg_config"
