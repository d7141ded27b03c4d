# shellcheck shell=bash
# What is set here is used by the scripts that source this file.
# shellcheck disable=SC2034
# The tiers: what there is to run, how, and what it came to. A tier is two functions,
#
#   tier_NAME_files    lists what it would run, one a line (nothing: the tier is empty here)
#   tier_NAME          runs them against $PG_CONFIG (version $MAJOR) and says for each one
#                      passed NAME / failed NAME / skipped NAME REASON
#
# To add one, write the two functions and name it in QUICK or LONG_TIERS of tests/run.

# passed|failed NAME [SECONDS]
passed() {
    PASSED=$((PASSED + 1))
    printf '  ok      %-44s %s\n' "$1" "${2:+${2} s}"
}
failed() {
    FAILED=$((FAILED + 1))
    printf '  FAILED  %-44s %s\n' "$1" "${2:+${2} s}"
}

# skipped NAME REASON: it could not be run here. It counts as neither.
skipped() {
    SKIPPED=$((SKIPPED + 1))
    printf '  skipped %-44s %s\n' "$1" "$2"
}

# Sets FILES, what a tier would run; fails if that is nothing, so that nothing need be built for it.
choose_files() {
    mapfile -t FILES < <("tier_$1_files" | select_names | grep -E "$(intermediate_tests "$1")" | sort)
    if [ ${#FILES[@]} -eq 0 ]; then
        say "PostgreSQL $MAJOR, $1: nothing there"
        return 1
    fi
}

# intermediate_tests TIER: prints a pattern of the tests to run. To fit CI's time limit, PG=all runs the slowest tiers in
# full only on the newest and the oldest version. A single version, a selection by ONLY, and LONG=1 run everything.
intermediate_tests() {
    if [[ $MAJOR = "${VERSIONS[0]}" || $MAJOR = "${VERSIONS[-1]}" || $ONLY != . || ${LONG:-} = 1 ]]; then set -- all; fi
    case $1 in
    regress_spi | docs | clients) say '^$' ;;
    life) say 'counters_in_shared_memory|crash_under_load|hot_standby|replay_durability' ;;
    stress) say '^stress$' ;;
    upgrade) say '/(update|restore_dump)$' ;;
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
    # A tier that has files and ran none is broken, not green.
    [ "$count" -gt 0 ] || failed "$tier (ran nothing)"
    TOOK=$(since "$started")
}

# Of the names on its input those that $ONLY selects: by the whole name, or by what follows the folder.
select_names() {
    local name
    while read -r name; do
        if [[ $name =~ $ONLY || ${name##*/} =~ $ONLY ]]; then say "$name"; fi
    done
}

# A server that lives for one tier, with the extension's library installed. Whatever the tests
# said, a crash or a leak in its log is a failure of the tier.
serve_tier() {
    cluster_start "$PG_CONFIG" ${TEST_SETTING:+"$TEST_SETTING"}
    "$@"
    if cluster_alarms >"$OUT/alarms"; then
        head -n 20 "$OUT/alarms"
        failed "server log"
    fi
    cluster_stop
}
server_log_tail() { # what was logged since line $1
    local tail
    tail=$(tail -n "+$(($1 + 1))" "$CLUSTER/server.log" | tail -n 15)
    if [ -n "$tail" ]; then printf '  --- server log\n%s\n' "$tail"; fi
}
server_log_lines() { wc -l <"$CLUSTER/server.log"; }

# A fresh database of the tier's server for each of $FILES: FUNCTION NAME.
each_file() {
    local name line
    for name in "${FILES[@]}"; do
        line=$(server_log_lines)
        run_test "$name" with_database "$1" "$name" || server_log_tail "$line"
    done
}

# run_test NAME COMMAND...: a test that ends with 0, or prints 'SKIPPED: ' with the reason why it cannot run and
# ends with 77.
run_test() {
    local name=$1 started status=0
    shift
    started=$(now)
    mkdir -p "$OUT/$name"
    "$@" >"$OUT/$name/output" 2>&1 </dev/null 9>&- || status=$?
    report_result "$name" "$status" "$(since "$started")"
}
# report_result NAME STATUS SECONDS: nothing of which a part was left out has passed.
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

# Names without their suffix, of the files of a folder that may be missing.
in_dir() {
    if [ -d "$ROOT/$1" ]; then
        find "$ROOT/$1" -maxdepth 1 -name "$2" -exec basename -s "${2#\*}" {} \;
    fi
}

# ---- pg_regress and the isolation tester -------------------------------------------------------

# Files are in folders by subject, and named by both: account/big_amounts. What nearly every regression file
# begins with is tests/regress/helpers/start.psql.
tier_regress_files() { by_subject tests/regress/sql .sql; }
tier_regress() { serve_tier run_regress regress; }
tier_isolation_files() { by_subject tests/isolation/specs .spec; }
tier_isolation() { serve_tier run_regress isolation; }
by_subject() { find "$ROOT/$1" -name "*$2" -printf '%P\n' | sed "s/$2\$//"; }

# The same tests with every table reached through SPI: nobody may be able to tell the two ways
# apart. The setting is the server's, so that sessions of ordinary roles have it too.
SPI_ONLY="idempotency.table_access = 'spi'"
tier_regress_spi_files() { tier_regress_files; }
tier_regress_spi() { TEST_SETTING=$SPI_ONLY tier_regress; }
tier_isolation_spi_files() { tier_isolation_files; }
tier_isolation_spi() { TEST_SETTING=$SPI_ONLY tier_isolation; }

# run_regress regress|isolation: $FILES, each in a new database, which tests/harness/launch.sh makes.
run_regress() {
    local program=$PG_REGRESS folders=("${FILES[@]%/*}") result reason name seen=0 reported=0 expected=()
    INPUT=$ROOT/tests/$1
    if [ "$MAJOR" -ge 16 ]; then expected=(--expecteddir="$INPUT"); fi
    if [ "$1" = isolation ]; then program=$PG_ISOLATION_REGRESS; fi
    if printf '%s\n' "${FILES[@]}" | grep -v /; then
        failed "^ in no folder of a subject: move it into one, its expected file too"
        return
    fi
    # Neither program makes folders for its results.
    mkdir -p "${folders[@]/#/$OUT/results/}"
    # Both stop at a test that has no expected file.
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
        elif known_difference "$1"; then  # of tiers_hosted.sh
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
# With --accept a differing answer becomes the expected one: for the author, who then reads the
# difference in the work tree. A file that did not run to its end has no answer to accept.
accept() {
    [ -n "$ACCEPT" ] && [[ $(tail -n 1 "$OUT/results/$1.out") != 'NOT ENDED: '* ]] || return
    mkdir -p "$(dirname "$INPUT/expected/$1")"
    cp "$OUT/results/$1.out" "$INPUT/expected/$1.out"
}
