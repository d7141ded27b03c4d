#!/usr/bin/env bash
# restart.sh [MODE]: restarts the calling test's server with this shutdown mode (default: fast). Also starts a server
# that was killed.
set -euo pipefail
: "${HARNESS_CLUSTER:?is set by the harness}"
for library in common cluster; do
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/$library.sh"
done
cluster_ctl restart -m "${1:-fast}" -w -t 60 --log "$CLUSTER/server.log"
