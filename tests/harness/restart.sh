#!/usr/bin/env bash
# restart.sh [MODE]: for a test, restarts the server that the harness has started for it; fast if no mode is named.
# One that was killed is started.
set -euo pipefail
: "${HARNESS_CLUSTER:?is set by the harness}"
for library in common cluster; do
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/$library.sh"
done
cluster_ctl restart -m "${1:-fast}" -w -t 60 --log "$CLUSTER/server.log"
