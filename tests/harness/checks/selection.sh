#!/usr/bin/env bash
# Checks that --only and ONLY select tests by name or by folder and name, and that nothing is built if no test is
# selected. A regression file outside a subject folder must fail the run instead of being ignored.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
create_stub_tree
cp "$ROOT/Makefile" "$TREE/"
for name in debit_a debit_b consume; do script "$name" 0; done

# ran COMMAND...: prints the tests that COMMAND ran and the number of builds.
ran() {
    : >"$TREE/installs"
    (cd "$TREE" && "$@") >"$WORK/out" 2>&1 || true
    printf '%s| %s\n' "$(sed -nE 's/^  (ok|FAILED|skipped) +([^ ]+).*/\2 /p' "$WORK/out" | tr -d '\n')" \
        "$(grep -c . "$TREE/installs")"
}
check 'without a word everything' 'consume debit_a debit_b | 1' "$(ran tests/run life)"
check 'by a pattern' 'debit_a debit_b | 1' "$(ran tests/run --only '^debit' life)"
check 'by a part' 'debit_b consume | 1' "$(ran tests/run --only 'b$|sum' life | sed 's/consume debit_b/debit_b consume/')"
check 'by make' 'debit_b | 1' "$(ran make test TIER=life ONLY='debit_b$')"
check 'by make, without a tier' 'debit_b | 1' "$(ran make test ONLY='debit_b$')"
check 'nothing is selected, nothing is built' '| 0' "$(ran tests/run --only nothing_of_this_name)"
check '  and that is no success' no "$(succeeds "$TREE/tests/run" --only nothing_of_this_name)"
check '  which is said' 1 "$(grep -c "no test has a name that matches 'nothing_of_this_name'" "$WORK/out")"
check 'what is no pattern is refused' no "$(succeeds "$TREE/tests/run" --only '(' life)"

mkdir -p "$TREE/tests/regress/sql/account"
: >"$TREE/tests/regress/sql/account/first.sql"
: >"$TREE/tests/regress/sql/flat.sql"
check 'a regression file is named by its folder too' 'account/first | 1' "$(ran tests/run --only '^account/' regress)"
check 'and by its name alone' 'account/first | 1' "$(ran tests/run --only '^first' regress)"
check 'one in no folder is noticed' no "$(succeeds "$TREE/tests/run" --only flat regress)"
check '  which --accept does not hide' no "$(succeeds "$TREE/tests/run" --accept --only flat regress)"

: >"$TREE/tests/regress/sql/account/second.sql"
printf '#!/bin/sh\necho "ok 1 - account/first 5 ms"\n' >"$TREE/pg_regress"
check 'a driver that stops early fails the run' no "$(succeeds "$TREE/tests/run" --only '^account/' regress)"
