#!/usr/bin/env bash
# The Makefile's words for building a release and getting it into a server.
#
#   package [PG_CONFIG]     builds it; the files are in target/release/idempotency-pgNN, laid out as they install
#   install [PG_CONFIG]     puts them into that server, below DESTDIR= if that is set; builds them first where the
#                           sources have changed, so that after 'make all' root needs no Rust toolchain
#   uninstall [PG_CONFIG]   removes them
#   deb [PG_CONFIG]         packs them as postgresql-NN-idempotency, a Debian package
#   clean                   what was built and fetched
#
# Without PG_CONFIG it is the pg_config on PATH, as with other extensions.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup server build; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

WORD=$1

if [ "$WORD" = clean ]; then
    # The folder of the servers may be elsewhere: see servers_dir.
    SERVERS=$(servers_dir)
    scripts/shell.sh --end
    rm -rf "$SERVERS" "$TARGET" tests/stress/target tests/bench/target
    exit
fi

PG_CONFIG=$(command -v "${2:-pg_config}") ||
    die "PG_CONFIG: ${2:-pg_config} is not a program; say which server: make $WORD PG_CONFIG=/path/to/pg_config"
MAJOR=$(pg_config_major "$PG_CONFIG")
is_supported "$MAJOR" || die "that is PostgreSQL $MAJOR; supported are ${ALL_VERSIONS[*]}"

build() {
    [ -e "$("$PG_CONFIG" --includedir-server)/postgres.h" ] ||
        die "that server's headers are missing: on Debian, install postgresql-server-dev-$MAJOR"
    setup_tools
    package_extension "$PG_CONFIG" --release
}

lock_tree
case $WORD in
package)
    build
    say "the files are in ${PACKAGED#"$ROOT"/}"
    ;;
install)
    [ -n "${DESTDIR:-}" ] || check_writable "$PG_CONFIG"
    is_packaged "$PG_CONFIG" --release || build
    install_files "$PACKAGED" "${DESTDIR:-}"
    say "installed. In a database: CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency;"
    ;;
uninstall)
    rm -f "${DESTDIR:-}$("$PG_CONFIG" --pkglibdir)/idempotency.so" \
        "${DESTDIR:-}$("$PG_CONFIG" --sharedir)"/extension/idempotency{.control,--*.sql}
    ;;
deb)
    build
    scripts/deb.sh "$PACKAGED" "$MAJOR"
    ;;
*) die "no word '$WORD'" ;;
esac
