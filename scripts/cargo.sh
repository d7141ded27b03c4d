#!/bin/sh
# Runs cargo with Rust 1.95 or later. This crate, pgrx and cargo-pgrx declare 1.96, but compile with 1.95.
#
#   scripts/cargo.sh build
#   scripts/cargo.sh pgrx test pg18     needs cargo-pgrx on the PATH
set -eu
command=${1:-help}
[ $# = 0 ] || shift
case $command in
build | check | clippy | install | rustc | test)
    # A #[pg_test] installs the extension with the real cargo, to which cargo-pgrx passes these flags.
    if [ "$command" = test ]; then export PGRX_BUILD_FLAGS="${PGRX_BUILD_FLAGS:-} --ignore-rust-version"; fi
    exec cargo "$command" --ignore-rust-version "$@"
    ;;
pgrx)
    # cargo-pgrx runs the program that CARGO names, and 'cargo pgrx' would overwrite that variable.
    CARGO=$(cd "$(dirname "$0")" && pwd)/${0##*/} exec cargo-pgrx pgrx "$@"
    ;;
*) exec cargo "$command" "$@" ;;
esac
