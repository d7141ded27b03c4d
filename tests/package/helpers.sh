# shellcheck shell=bash
# Helpers for the scripts in this folder, which source this file. build.sh describes their variables.
. tests/harness/scenario.sh
. scripts/lib/setup.sh
# shellcheck disable=SC2034
VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' "$SOURCE/Cargo.toml" | head -n 1)
# The settings of the calling test run must not reach the make commands under test.
unset ONLY TIER PG MAKEFLAGS MAKEOVERRIDES MFLAGS
# A smoke test, consisting of a debit and its retry, and its expected output.
DEBIT_AND_RETRY="INSERT INTO account VALUES (1, 1000); SELECT debit_once(1, 'k', 100); SELECT debit_once(1, 'k', 100)"
# shellcheck disable=SC2034
DEBITED_ONCE='{"balance": 900}
{"balance": 900}'

run_make() { make --no-print-directory -C "$SOURCE" "$@" PG_CONFIG="$PG_CONFIG"; }

# Runs the smoke test on a new server, and prints the output.
debit_on_new_server() {
    cluster_start "$PG_CONFIG"
    # The caller compares the output, and this subshell must reach cluster_stop.
    run -c 'CREATE EXTENSION idempotency' -c "$DEBIT_AND_RETRY" || true
    cluster_stop
}

# Prints the path of the package that 'make deb' builds.
package_file() { printf '%s\n' "$SOURCE/target/deb/postgresql-$MAJOR-idempotency_$VERSION-1_$(dpkg --print-architecture).deb"; }
