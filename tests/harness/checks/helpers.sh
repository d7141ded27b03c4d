# shellcheck shell=bash
# The start of the tests for the project's own scripts. These tests have no server.
. tests/harness/scenario.sh
# The settings of the calling test run must not affect the runs under test.
unset PG_CONFIG MAJOR TEST_SETTING UPGRADE_TO ONLY TIER PG MAKEFLAGS MAKEOVERRIDES

# cargo_field NAME: prints a field of the package in Cargo.toml.
cargo_field() { grep -m 1 "^$1 = " Cargo.toml | cut -d '"' -f 2; }
# lines LINE...: prints each argument on a separate line.
lines() { printf '%s\n' "$@"; }
# save PATH: writes standard input to a file, and creates its directory.
save() {
    mkdir -p "$(dirname "$1")"
    cat >"$1"
}
