#!/usr/bin/env bash
# figures.sh [VERSION=SECONDS...]: runs 'make stress' on each version, and stops at the first violation. The default is
# two hours on 18, and half an hour on each other version. Then writes the totals of all successful runs in this tree
# to tests/README.md. To reset the totals, remove target/stress-figures.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
page=tests/README.md
[ $# -gt 0 ] || set -- 18=7200 17=1800 16=1800 15=1800
figures=target/stress-figures
mkdir -p "$figures"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for run in "$@"; do
    version=${run%%=*} seconds=${run#*=}
    make stress PG="$version" SECONDS="$seconds" | tee "$work/output"
    # Each line of the run's summary has a name, two or more spaces, and a number. The page omits the counts per fault.
    {
        printf 'seconds\t%s\n' "$seconds"
        sed -nE '/^  (fault:|maintenance calls|bad inputs)/d; s/^  ([a-z][a-z :]*[a-z])  +([0-9]+)$/\1\t\2/p' "$work/output"
    } >"$work/figures"
    mkdir -p "$figures/$version"
    mv "$work/figures" "$figures/$version/$(date +%s)"
done

versions=$(find "$figures" -mindepth 1 -maxdepth 1 -type d -printf '%f\n' | sort -r)
for version in $versions; do
    awk -F '\t' -v version="$version" '{ print version "\t" $0 }' "$figures/$version"/*
done | awk -F '\t' '
    !($1 in is_version) { is_version[$1] = 1; versions[++columns] = $1 }
    !($2 in is_name) { is_name[$2] = 1; names[++rows] = $2 }
    { sum[$1, $2] += $3 }
    END {
        line = "| |"; rule = "|---|"
        for (c = 1; c <= columns; c++) { line = line " PostgreSQL " versions[c] " |"; rule = rule "---|" }
        print line "\n" rule
        for (r = 1; r <= rows; r++) {
            line = "| " names[r] " |"
            for (c = 1; c <= columns; c++) line = line " " sum[versions[c], names[r]] + 0 " |"
            print line
        }
    }' >"$work/table"
awk -v table="$work/table" '
    /^<!-- end of figures -->/ { is_old = 0 }
    !is_old
    /^<!-- figures -->/ { while ((getline line < table) > 0) print line; is_old = 1 }' "$page" >"$work/page"
cat "$work/page" >"$page"
