#!/bin/sh
# Builds a release and installs it. PG_CONFIG defaults to the pg_config on the PATH.
#
#   package [PG_CONFIG]     builds the files into target/release/idempotency-pgNN
#   install [PG_CONFIG]     installs them, under DESTDIR if set. If they are missing or outdated, the owner of the source
#                           tree builds them first. Any other user, such as root, must run after 'make'
#   uninstall [PG_CONFIG]   removes them
#   deb [PG_CONFIG]         builds the Debian package postgresql-NN-idempotency
#   env [PG_CONFIG]         prints shell commands that make cargo and cargo-pgrx build for that server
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
"$PG_CONFIG" --version >/dev/null
MAJOR=$(pg_config_major "$PG_CONFIG")
is_supported "$MAJOR" || die "PostgreSQL $MAJOR is not supported; the supported versions are $SUPPORTED_VERSIONS"

prepare() {
    lock_tree
    [ -e "$("$PG_CONFIG" --includedir-server)/postgres.h" ] ||
        die "that server's headers are missing: on Debian, install postgresql-server-dev-$MAJOR"
    setup_tools
}
build() {
    prepare
    package_extension "$PG_CONFIG" --release
}
# quoted TEXT: prints the text as one word of the shell.
quoted() { say "'$(say "$1" | sed "s/'/'\\\\''/g")'"; }
owns_tree() { [ -n "$(find "$ROOT" -prune -user "$(id -u)")" ]; }

case $ACTION in
package)
    build
    say "the files are in ${PACKAGED#"$ROOT"/}"
    ;;
install)
    [ -n "${DESTDIR:-}" ] || check_writable "$PG_CONFIG"
    if is_packaged "$PG_CONFIG" --release; then
        lock_tree
    elif owns_tree; then
        build
    else
        # The owner could neither replace nor remove the files of this user's build.
        die "the extension is not built for this server, or its sources have changed." \
            "First run this without sudo: make PG_CONFIG=$PG_CONFIG"
    fi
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
env)
    prepare >&2
    use_bindings "$PG_CONFIG" >&2
    for name in $PGRX_VARIABLES; do say "export $name=$(quoted "$(printenv "$name")")"; done
    # cargo-pgrx needs this directory, which 'cargo pgrx init' would create.
    # shellcheck disable=SC2016
    say 'mkdir -p "${PGRX_HOME:-$HOME/.pgrx}"'
    # 'cargo pgrx install' and 'cargo pgrx package' use the pg_config on the PATH.
    say "PATH=$(quoted "${PGRX_PG_CONFIG_PATH%/*}"):\$PATH"
    ;;
*) die "unknown action '$ACTION'" ;;
esac
