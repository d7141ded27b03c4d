#!/usr/bin/env bash
# Checks which distribution is preferred for each PostgreSQL version, and which version is the default.
. tests/harness/checks/helpers.sh
. scripts/lib/server.sh

# These stubs simulate a machine. MACHINE lists its programs (apt-get, conda), the versions that apt offers, 'root' if
# the user is root, 'installed' if the system's server is installed, and 'ubuntu' if its apt is not Debian's.
have() { [[ " $MACHINE " = *" $1 "* ]]; }
conda_program() { have conda; }
is_debian() { have apt-get && ! have ubuntu; }
is_root() { have root; }
system_offers() { have "$1"; }
system_server_is_complete() { have installed; }
# choices_on MACHINE: prints the origin of each version, which is empty if it is unavailable, and the default version.
choices_on() {
    local MACHINE=$1 version
    for version in 18 17 16 15; do printf '%s ' "$version=$(server_origin "$version")"; done
    echo "default=$(default_version)"
}

check 'Debian 12 defaults to its package' '18=source 17=source 16= 15=system default=15' "$(choices_on 'root apt-get 15')"
check 'Debian 13 defaults to its package' '18=source 17=system 16= 15=source default=17' "$(choices_on 'root apt-get 17')"
check 'Ubuntu has only its package' '18= 17= 16=system 15= default=16' "$(choices_on 'root apt-get ubuntu 16')"
check 'no version is available without apt or conda' '18= 17= 16= 15= default=18' "$(choices_on '')"

all_conda='18=conda 17=conda 16=conda 15=conda default=18'
system_15='18=conda 17=conda 16=conda 15=system default=18'
check 'root prefers conda, except for 15' "$system_15" "$(choices_on 'root apt-get conda 15 17')"
check 'a user with conda needs no help from root' "$all_conda" "$(choices_on 'apt-get conda 15')"
check 'a user with conda prefers an installed 15' "$system_15" "$(choices_on 'apt-get conda 15 installed')"

# Only an added apt repository has 19.
check '19 is not the default' "$all_conda" "$(choices_on 'root apt-get conda 19')"
check '19 comes from apt' system "$(MACHINE='root apt-get conda 19' server_origin 19)"

# advice VERSION MACHINE: prints the remedies that the error names when the version is unavailable.
advice() { fails select_in_subshell "$@" | grep -oE 'PG_CONFIG|apt repository|micromamba' | paste -sd,; }
select_in_subshell() (MACHINE=$2 OWN_PG_CONFIG='' select_server "$1")
check 'the error for 19 does not suggest conda' 'PG_CONFIG,apt repository' "$(advice 19 'root apt-get conda')"
check 'the error for 16 suggests conda' 'PG_CONFIG,apt repository,micromamba' "$(advice 16 'root apt-get')"

setup_tools() { :; }
cron_package() { :; }
setup_output() (MACHINE=$1 && choose_servers --pg 15 && servers_setup '' 2>&1)
check_match 'a user who cannot install a server is told about conda' 'without root.*conda' "$(setup_output 'apt-get 15')"
check 'a user who has a server is not told about conda' '' "$(setup_output 'apt-get 15 installed')"

servers=$(MACHINE='' ROOT="$WORK/my tree" TARGET="$WORK/my tree/target" servers_dir)
rmdir "$servers"
check_match "the servers' directory has no space, even if the checkout's has" '^[^ ]+$' "$servers"
