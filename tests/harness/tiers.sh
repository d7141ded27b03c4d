# shellcheck shell=bash
# The variables set here are used by the scripts that source this file.
# shellcheck disable=SC2034
# Selects and runs the tests of a tier, and counts their results. A tier consists of two functions:
#
#   tier_NAME_files    prints its tests, one per line, or nothing if it has none for this version
#   tier_NAME          runs the tests in FILES against $PG_CONFIG (version $MAJOR), and calls one of
#                      passed NAME, failed NAME or skipped NAME REASON for each
#
# To add a tier, write both functions and add its name to QUICK or LONG_TIERS in tests/run.

# passed|failed NAME [SECONDS]
passed() {
    PASSED=$((PASSED + 1))
    printf '  ok      %-44s %s\n' "$1" "${2:+${2} s}"
}
failed() {
    FAILED=$((FAILED + 1))
    printf '  FAILED  %-44s %s\n' "$1" "${2:+${2} s}"
}

# skipped NAME REASON: reports a test that cannot run on this machine. It counts as neither passed nor failed.
skipped() {
    SKIPPED=$((SKIPPED + 1))
    printf '  skipped %-44s %s\n' "$1" "$2"
}

# choose_files TIER: sets FILES to the selected tests. Fails if there are none, so that the caller can skip the build.
choose_files() {
    mapfile -t FILES < <("tier_$1_files" | select_names | grep -E "$(reduced_tests "$1")" | sort)
    if [ ${#FILES[@]} -eq 0 ]; then
        say "PostgreSQL $MAJOR, $1: nothing there"
        return 1
    fi
}

# reduced_tests TIER: prints a pattern of the tests to run. To fit CI's time limit, PG=all runs the slowest tiers in full
# only on the newest version. The oldest adds the SQL edition, and tests that need its packages or a later server. A
# single version, a selection by ONLY, and LONG=1 run everything.
reduced_tests() {
    local life='counters_in_shared_memory|crash_under_load|hot_standby|replay_durability|attempts_commit'
    if [[ $MAJOR = "${VERSIONS[0]}" || $ONLY != . || ${LONG:-} = 1 ]]; then set -- all; fi
    if [ "$MAJOR" = "${VERSIONS[-1]}" ]; then set -- "oldest $1"; fi
    case $1 in
    *regress_spi | *docs | clients | hosted | isolation_spi) say '^$' ;;
    life) say "$life" ;;
    'oldest life') say "$life|purge_on_schedule|rows_that_move|logical_replication" ;;
    *stress) say '^stress$' ;;
    # The update from 0.1.0 runs every script, and that from 0.3.0 has a case for PostgreSQL 17.
    upgrade) say '^0\.[13]\.0/update$|restore_dump$' ;;
    'oldest upgrade') say '^0\.1\.0/(update|pg_upgrade|owner_gains_nothing)$|restore_dump$' ;;
    *) say . ;;
    esac
}

run_tier() {
    local tier=$1 count started
    PASSED=0 FAILED=0 SKIPPED=0
    say "PostgreSQL $MAJOR, $tier: ${#FILES[@]} to run${TEST_SETTING:+ with $TEST_SETTING}"
    started=$(now)
    OUT=$RESULTS/$MAJOR/$tier
    rm -rf "$OUT"
    mkdir -p "$OUT"
    KEEP_SERVER_LOG=$tier-$MAJOR
    "tier_$tier"
    count=$((PASSED + FAILED + SKIPPED))
    # A tier that has tests but reported no results is broken, and must not pass.
    [ "$count" -gt 0 ] || failed "$tier (ran nothing)"
    TOOK=$(since "$started")
}

# Prints the names on standard input that match $ONLY, with or without their folder.
select_names() {
    local name
    while read -r name; do
        if [[ $name =~ $ONLY || ${name##*/} =~ $ONLY ]]; then say "$name"; fi
    done
}

# serve_tier COMMAND...: runs COMMAND with a temporary server that has the extension installed. A crash or a leak in the
# server log fails the tier, even if all tests passed.
serve_tier() {
    cluster_start "$PG_CONFIG" ${TEST_SETTING:+"$TEST_SETTING"}
    "$@"
    if cluster_alarms >"$OUT/alarms"; then
        head -n 20 "$OUT/alarms"
        failed "server log"
    fi
    cluster_stop
}
server_log_tail() { # LINE: prints the end of the server log after this line.
    local tail
    tail=$(tail -n "+$(($1 + 1))" "$CLUSTER/server.log" | tail -n 15)
    if [ -n "$tail" ]; then printf '  --- server log\n%s\n' "$tail"; fi
}
server_log_lines() { wc -l <"$CLUSTER/server.log"; }

# each_file FUNCTION: runs FUNCTION NAME as a test for each name in FILES, each in a new database.
each_file() {
    local name line
    for name in "${FILES[@]}"; do
        line=$(server_log_lines)
        run_test "$name" with_database "$1" "$name" || server_log_tail "$line"
    done
}

# run_test NAME COMMAND...: runs COMMAND as a test, and reports the result. COMMAND exits with 0 on success. If it
# cannot run, it prints 'SKIPPED: ' and the reason, and exits with 77.
run_test() {
    local name=$1 started status=0
    shift
    started=$(now)
    mkdir -p "$OUT/$name"
    "$@" >"$OUT/$name/output" 2>&1 </dev/null 9>&- || status=$?
    report_result "$name" "$status" "$(since "$started")"
}
# report_result NAME STATUS SECONDS: a test that skipped any of its parts counts as skipped, even if it exited with 0.
SKIP_STATUS=77
report_result() {
    local output=$OUT/$1/output reason
    reason=$(skip_reason "$output")
    if [ -n "$reason" ] && { [ "$2" = 0 ] || [ "$2" = "$SKIP_STATUS" ]; }; then
        skipped "$1" "$reason"
    elif [ "$2" = 0 ]; then
        passed "$1" "$3"
    else
        failed "$1" "$3"
        tail -n 40 "$output"
        return 1
    fi
}
skip_reason() { if [ -e "$1" ]; then sed -n 's/^SKIPPED: *//p' "$1" | tail -n 1; fi; }

# in_dir FOLDER PATTERN: prints the names of the matching files without their suffix. FOLDER need not exist.
in_dir() {
    if [ -d "$ROOT/$1" ]; then
        find "$ROOT/$1" -maxdepth 1 -name "$2" -exec basename -s "${2#\*}" {} \;
    fi
}

# ---- pg_regress and the isolation tester -------------------------------------------------------

# Test files are grouped in folders by subject, and a test's name includes its folder, as in account/big_amounts. Nearly
# every regression file begins by including tests/regress/helpers/start.psql.
tier_regress_files() { by_subject tests/regress/sql .sql; }
tier_regress() { serve_tier run_regress regress; }
tier_isolation_files() { by_subject tests/isolation/specs .spec; }
tier_isolation() { serve_tier run_regress isolation; }
by_subject() { find "$ROOT/$1" -name "*$2" -printf '%P\n' | sed "s/$2\$//"; }

# Runs the same tests with all tables accessed through SPI, because both access paths must give identical results. The
# setting is server-wide, so that it also applies to sessions of unprivileged roles.
SPI_ONLY="idempotency.table_access = 'spi'"
tier_regress_spi_files() { tier_regress_files; }
tier_regress_spi() { TEST_SETTING=$SPI_ONLY tier_regress; }
tier_isolation_spi_files() { tier_isolation_files; }
tier_isolation_spi() { TEST_SETTING=$SPI_ONLY tier_isolation; }

# run_regress regress|isolation: runs FILES, each in a new database that tests/harness/launch.sh creates.
run_regress() {
    local program=$PG_REGRESS folders=("${FILES[@]%/*}") result reason name seen=0 reported=0 expected=()
    INPUT=$ROOT/tests/$1
    if [ "$MAJOR" -ge 16 ]; then expected=(--expecteddir="$INPUT"); fi
    if [ "$1" = isolation ]; then program=$PG_ISOLATION_REGRESS; fi
    if printf '%s\n' "${FILES[@]}" | grep -v /; then
        failed "^ in no folder of a subject: move it into one, its expected file too"
        return
    fi
    # Neither pg_regress nor the isolation tester creates subdirectories for its results.
    mkdir -p "${folders[@]/#/$OUT/results/}"
    # Both programs abort if an expected file is missing, so --accept creates empty ones.
    for name in ${ACCEPT:+"${FILES[@]}"}; do mkdir -p "$INPUT/expected/${name%/*}" && : >>"$INPUT/expected/$name.out"; done
    extension_template || return
    while read -r result; do
        # PostgreSQL 15 does not print TAP yet.
        if [[ $result =~ ^test\ ([^ ]+)\ +\.\.\.\ (ok|FAILED).*\ ([0-9]+)\ ms$ ]]; then
            result="${BASH_REMATCH[2]/FAILED/not ok} 1 - ${BASH_REMATCH[1]} ${BASH_REMATCH[3]} ms"
        fi
        [[ $result =~ ^(not )?ok\ +[0-9]+\ +-\ +([^ ]+)\ +([0-9]+)\ ms$ ]] || continue
        reported=$((reported + 1))
        set -- "${BASH_REMATCH[2]}" "$((BASH_REMATCH[3] / 1000)).$((BASH_REMATCH[3] / 100 % 10))"
        if [[ $result = ok* ]]; then
            reason=$(skip_reason "$OUT/results/$1.out")
            if [ -n "$reason" ]; then skipped "$1" "$reason"; else passed "$@"; fi
        elif known_difference "$1"; then  # Defined in tiers_hosted.sh.
            passed "$@"
        elif accept "$1"; then
            passed "$1 (accepted anew)"
        else
            failed "$@"
            tail -n "+$((seen + 1))" "$OUT/regression.diffs" | sed -n 1,150p
        fi
        if [[ $result = not* ]]; then seen=$(wc -l <"$OUT/regression.diffs"); fi
    done < <(stdbuf -oL "$program" --launcher="$ROOT/tests/harness/launch.sh" --use-existing --dbname=test \
        --bindir="$CLIENT_BIN" --host="$PGHOST" --port="$PGPORT" --user="$PGUSER" \
        --inputdir="$INPUT" "${expected[@]}" --outputdir="$OUT" "${FILES[@]}" 2>&1 </dev/null | tee "$OUT/output")
    if [ "$reported" != ${#FILES[@]} ]; then
        failed "${program##*/} stopped after $reported of ${#FILES[@]} tests"
        tail -n 5 "$OUT/output"
    fi
}
# With --accept, replaces a test's expected file with its actual output, for the author to review in the work tree. The
# output of a test that did not finish is never accepted.
accept() {
    [ -n "$ACCEPT" ] && [[ $(tail -n 1 "$OUT/results/$1.out") != 'NOT ENDED: '* ]] || return
    mkdir -p "$(dirname "$INPUT/expected/$1")"
    cp "$OUT/results/$1.out" "$INPUT/expected/$1.out"
}
