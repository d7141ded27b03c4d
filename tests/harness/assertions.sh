# shellcheck shell=bash
# Assertions for the shell tests. Each prints its description. A failure also prints both values and ends the test.
#
# A command that fails also ends the test, even in "$(...)", <(...) or a background function, whose status 'set -e'
# alone would lose. Prefix a command that must fail with 'fails', and append '|| true' to one that may fail.
# Bash reports no error inside a condition, for a subshell's own 'exit', or for a program that '&' starts directly.
#
# 'make demo' uses this file, also with the bash 3.2 of macOS.
set -Eeuo pipefail
# Failures are reported on a copy of standard error, which the caller of the failed command may have redirected.
exec 19>&2
trap 'end_test $?' ERR
# Only the first subshell that fails can read this line. A second signal could interrupt the clean-up.
exec 18<<<''
end_test() {
    trap '' USR1
    local frame=0
    printf 'The test ends with status %s from: %s\n' "$1" "$BASH_COMMAND" >&19
    while caller $((frame++)); do :; done >&19
    # In a subshell, 'exit' would end only the subshell. The signal is not trapped, so bash cleans up and dies at once.
    if [ "${BASHPID:-$$}" != $$ ] && read -r -u 18; then kill -USR1 $$; fi
    exit "$1"
}

# check DESCRIPTION EXPECTED ACTUAL
check() {
    # Inside a condition, bash runs no ERR trap, but $? still has the status of "$(...)".
    [[ $? = 0 || -n $3 ]] || assertion_failed "$1" "$2" 'a command that failed without output'
    [ "$3" = "$2" ] || assertion_failed "$@"
    printf -- '- %s\n' "$1"
}
# check_match DESCRIPTION PATTERN ACTUAL: the extended regular expression must match a part of ACTUAL.
check_match() {
    [[ $3 =~ $2 ]] || assertion_failed "$@"
    printf -- '- %s\n' "$1"
}
# wait_for EXPECTED COMMAND...: runs COMMAND until it prints EXPECTED. The limit, in seconds, only ends a test that hangs.
wait_for() {
    local printed deadline=$((SECONDS + ${TEST_TIMEOUT:-300}))
    while printed=$("${@:2}") || true; [ "$printed" != "$1" ]; do
        [ "$SECONDS" -lt "$deadline" ] || assertion_failed "timed out waiting for: ${*:2}" "$1" "$printed"
        sleep 0.05
    done
}
assertion_failed() {
    printf 'FAILED: %s\n  expected: %s\n  actual:   %s\n' "$1" "$2" "$3" >&19
    # The ERR trap adds the line numbers, and ends the whole test. Only 'exit' works inside a condition.
    false 'a failed assertion'
    exit 1
}
# fails COMMAND...: prints the output and the errors of COMMAND, which must fail.
fails() { if "$@" 2>&1; then assertion_failed "$*" failure success; fi; }
# succeeds COMMAND...: prints yes or no.
succeeds() { if "$@" >/dev/null 2>&1; then echo yes; else echo no; fi; }
# matching GREP_ARGUMENT...: like grep, but finding no line is not an error.
matching() { grep "$@" || [ $? = 1 ]; }
# differences DIFF_ARGUMENT...: like diff, but a difference is not an error.
differences() { diff "$@" || [ $? = 1 ]; }
