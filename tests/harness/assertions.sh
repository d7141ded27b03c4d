# shellcheck shell=bash
# Assertions for the shell tests. Each prints its description. A failure also prints both values and ends the test.

# check DESCRIPTION EXPECTED ACTUAL
check() {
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
    printf 'FAILED: %s\n  expected: %s\n  actual:   %s\n' "$1" "$2" "$3"
    exit 1
}
# succeeds COMMAND...: prints yes or no.
succeeds() { if "$@" >/dev/null 2>&1; then echo yes; else echo no; fi; }
