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

choose_servers "$@"
MAJOR=${VERSIONS[0]}
declare -A SUITE=([18]=sid [17]=trixie [15]=bookworm)
if [ ${#VERSIONS[@]} -ne 1 ] || [ -z "${SUITE[$MAJOR]:-}" ]; then
    die "Debian has the sources of one of: ${!SUITE[*]}"
fi
FOLDER=${REST[0]:-$TARGET/assert/$MAJOR}
PACKAGE=postgresql-$MAJOR
WORK=$TARGET/assert/build-$MAJOR
PATCH=$ROOT/tests/injection/server-$MAJOR.patch

if [ -x "$FOLDER/bin/pg_config" ]; then
    say "$FOLDER/bin/pg_config"
    exit
fi
have apt-get || die "this needs Debian's apt-get"

setup_assert() {
    local missing=() program
    have cc || missing+=(gcc libc6-dev)
    for program in make bison flex perl bzip2 patch; do have "$program" || missing+=("$program"); done
    if [ ${#missing[@]} -gt 0 ]; then install_packages "${missing[@]}"; fi
}

build() {
    cd "$WORK/source"
    if [ -e "$PATCH" ]; then patch -p1 <"$PATCH"; fi
    local options=(--enable-cassert --enable-debug --without-icu --without-readline)
    printf '#include <zlib.h>\n' | cc -E -x c - >/dev/null 2>&1 || options+=(--without-zlib)
    ./configure --prefix="$FOLDER" "${options[@]}" CFLAGS='-O1 -g'
    nice -n 10 make -s -j "$(nproc)"
    make -s install
    # amcheck, pageinspect and others are used by tests where they are there.
    nice -n 10 make -s -j "$(nproc)" -C contrib install
}

mkdir -p "$WORK" "$FOLDER"
setup_assert
say "fetching the sources of $PACKAGE"
logged "assert-$MAJOR-fetch" debian_source "${SUITE[$MAJOR]}" "$PACKAGE" "$WORK"
say "building it with assertions"
logged "assert-$MAJOR-build" build
chmod -R a+rX "$FOLDER"
rm -rf "$WORK"
as_server_user test -x "$FOLDER/bin/postgres" ||
    say "user '$(as_server_user id -un)', who runs the servers of the tests, cannot enter $FOLDER: name another folder"
say "$FOLDER/bin/pg_config"
