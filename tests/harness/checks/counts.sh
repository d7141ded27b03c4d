#!/usr/bin/env bash
# Checks how tests/run classifies test results, and its summary table, last line and exit status.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
create_stub_tree

# last ARGUMENT...: runs tests/run, and prints its last line and exit status.
last() {
    local status=0
    "$TREE/tests/run" "$@" >"$WORK/out" 2>&1 || status=$?
    printf '%s, exit %s\n' "$(tail -n 1 "$WORK/out")" "$status"
}
script good 0
check 'one that passes' '1 passed, 0 failed, 0 skipped, exit 0' "$(last life)"
script cannot 77 'SKIPPED: no such thing here'
check 'one that says why it cannot run is skipped' '1 passed, 0 failed, 1 skipped, exit 0' "$(last life)"
check '  and its reason is shown' 1 "$(grep -c 'skipped cannot *no such thing here' "$WORK/out")"
check '  and the table counts it' 1 "$(grep -cE '^  18 +life +1 passed +0 failed +1 skipped' "$WORK/out")"
script half 0 'SKIPPED: the second part'
check 'one of which a part was left out has not passed' '1 passed, 0 failed, 2 skipped, exit 0' "$(last life)"
script silent 77
check 'one that cannot run and does not say why fails' '1 passed, 1 failed, 2 skipped, exit 1' "$(last life)"
script bad 1 'SKIPPED: and then failed'
check 'one that fails has failed, whatever it says' '1 passed, 2 failed, 2 skipped, exit 1' "$(last life)"
rm "$TREE/tests/life/"{good,silent,bad}.sh
check 'nothing but skipped ones is no success' '0 passed, 0 failed, 2 skipped, exit 1' "$(last life)"

# Tests that cargo reports as ignored count as skipped.
(
    # shellcheck source=/dev/null
    . "$ROOT/tests/harness/tiers_build.sh"
    PASSED=0 FAILED=0 SKIPPED=0
    count_cargo_tests 'test result: FAILED. 7 passed; 2 failed; 3 ignored; 0 measured; 0 filtered out'
    count_cargo_tests 'test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured'
    check "cargo's tests" '8 2 3' "$PASSED $FAILED $SKIPPED"
)
