#!/usr/bin/env bash
# Prints the PostgreSQL versions that .ci/run tests. Those between the oldest and the newest run only tests of the
# extension, but each needs its own build. So they are omitted while nothing that they use has changed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# A commit on which those versions have passed. Advance it only after they pass again, as with 'PG=all .ci/run'.
PASSED=cd025dc6
USED=(.cargo Cargo.lock Cargo.toml idempotency.control scripts sql src tests/{demo,harness,isolation,regress,tiers})

if [ "${LONG:-}" != 1 ] && git diff --quiet "$PASSED" -- "${USED[@]}" 2>/dev/null &&
    [ -z "$(git ls-files --others --exclude-standard -- "${USED[@]}")" ]; then
    echo 18 15
else
    echo all
fi
