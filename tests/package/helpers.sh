# shellcheck shell=bash
# Helpers for the scripts in this folder, which source this file. build.sh describes their variables.
: "${SOURCE:?is set by the tier}" "${PG_CONFIG:?is set by the tier}" "${MAJOR:?is set by the tier}"
for library in common setup cluster; do
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/$library.sh"
done
WORK=$(mktemp -d)
on_exit rm -rf "$WORK"
# shellcheck disable=SC2034
VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' "$SOURCE/Cargo.toml" | head -n 1)
# The settings of the calling test run must not reach the make commands under test.
unset ONLY TIER PG MAKEFLAGS MAKEOVERRIDES MFLAGS
# A smoke test, consisting of a debit and its retry, and its expected output.
JOB="INSERT INTO account VALUES (1, 1000); SELECT debit_once(1, 'k', 100); SELECT debit_once(1, 'k', 100)"
# shellcheck disable=SC2034
EXPECTED='{"balance": 900}
{"balance": 900}'

# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
in_source() { make --no-print-directory -C "$SOURCE" "$@" PG_CONFIG="$PG_CONFIG"; }

# Runs the smoke test on a new server, and prints the output.
main_job() {
    cluster_start "$PG_CONFIG"
    sql -c 'CREATE EXTENSION idempotency' -c "$JOB" 2>&1 || true
    cluster_stop
}

# Prints the path of the package that 'make deb' builds.
package_file() { printf '%s\n' "$SOURCE/target/deb/postgresql-$MAJOR-idempotency_$VERSION-1_$(dpkg --print-architecture).deb"; }
