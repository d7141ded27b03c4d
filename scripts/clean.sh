#!/usr/bin/env bash
# make clean: stops the servers of 'make shell' and removes everything that was built or downloaded.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common server; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done
scripts/shell.sh --end
rm -rf "$(servers_dir)" "$TARGET" tests/stress/target tests/bench/target
for difference in tests/upgrade/*/*.sql.diff; do rm -f "${difference%.diff}"; done
