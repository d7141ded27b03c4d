#!/usr/bin/env bash
# Checks which distribution is preferred for each PostgreSQL version, and which version is the default.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
for library in common server; do
    # shellcheck source=/dev/null
    . "$ROOT/scripts/lib/$library.sh"
done
on_exit rm -rf "$WORK"

# MACHINE lists the programs, privileges and packages of the simulated machine.
have() { [[ " $MACHINE " = *" $1 "* ]]; }
conda_program() { have conda; }
is_root() { have root; }
system_offers() { have "$1"; }
system_server_is_complete() { have installed; }
choices() {
    local MACHINE=$* version
    for version in 18 17 16 15; do printf '%s,' "$(server_origin "$version")"; done
    default_version
}
check 'Debian 12' source,source,,system,15 "$(choices root apt-get 15)"
check 'Debian 13' source,system,,source,17 "$(choices root apt-get 17)"
check 'conda comes first, except for 15' conda,conda,conda,system,18 "$(choices root apt-get conda 15 17)"
check 'a user with conda needs no help from root' conda,conda,conda,conda,18 "$(choices apt-get conda 15)"
check '  but uses an installed 15' conda,conda,conda,system,18 "$(choices apt-get conda 15 installed)"
check 'neither apt nor conda' ,,,,18 "$(choices)"

# Only an added apt repository has 19.
check '19 is not the default' conda,conda,conda,conda,18 "$(choices root apt-get conda 19)"
check '19 from apt' system "$(MACHINE='root apt-get conda 19' server_origin 19)"
advice() { (MACHINE=$2 OWN_PG_CONFIG='' select_server "$1") 2>&1 | grep -oE 'PG_CONFIG|apt repository|micromamba' | paste -sd,; }
check 'what 19 needs otherwise' 'PG_CONFIG,apt repository' "$(advice 19 'root apt-get conda')"
check '  and what 16 needs' 'PG_CONFIG,apt repository,micromamba' "$(advice 16 'root apt-get')"
