#!/bin/sh
# Builds a release and installs it. PG_CONFIG defaults to the pg_config on the PATH.
#
#   package [PG_CONFIG]     builds the files into target/release/idempotency-pgNN
#   install [PG_CONFIG]     installs them, under DESTDIR if set. Builds only if the sources have changed, so root needs
#                           no Rust toolchain after 'make'
#   uninstall [PG_CONFIG]   removes them
#   deb [PG_CONFIG]         builds the Debian package postgresql-NN-idempotency
set -eu
cd "$(dirname "$0")/.."
ROOT=$(pwd -P)
for library in base setup build; do
    # shellcheck source=/dev/null
    . "./scripts/lib/$library.sh"
done

ACTION=$1
PG_CONFIG=$(command -v "${2:-pg_config}") ||
    die "PG_CONFIG: ${2:-pg_config} is not a program; specify the server with: make $ACTION PG_CONFIG=/path/to/pg_config"
MAJOR=$(pg_config_major "$PG_CONFIG")
is_supported "$MAJOR" || die "PostgreSQL $MAJOR is not supported; the supported versions are $SUPPORTED_VERSIONS"

build() {
    [ -e "$("$PG_CONFIG" --includedir-server)/postgres.h" ] ||
        die "that server's headers are missing: on Debian, install postgresql-server-dev-$MAJOR"
    setup_tools
    package_extension "$PG_CONFIG" --release
}

lock_tree
case $ACTION in
package)
    build
    say "the files are in ${PACKAGED#"$ROOT"/}"
    ;;
install)
    [ -n "${DESTDIR:-}" ] || check_writable "$PG_CONFIG"
    is_packaged "$PG_CONFIG" --release || build
    rm -f "${DESTDIR:-}$(checksum_file "$PG_CONFIG")"
    install_files "$PACKAGED" "${DESTDIR:-}"
    say "installed. In a database: CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency;"
    ;;
uninstall)
    scripts=${DESTDIR:-}$("$PG_CONFIG" --sharedir)/extension
    rm -f "${DESTDIR:-}$(installed_library "$PG_CONFIG")" "${DESTDIR:-}$(checksum_file "$PG_CONFIG")" \
        "$scripts/idempotency.control" "$scripts"/idempotency--*.sql
    ;;
deb)
    build
    scripts/deb.sh "$PACKAGED" "$MAJOR"
    ;;
*) die "unknown action '$ACTION'" ;;
esac
