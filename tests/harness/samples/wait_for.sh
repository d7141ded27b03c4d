# shellcheck shell=bash
# Waits for a command that succeeds at its third call, and then for a result that never comes.
. tests/harness/assertions.sh
third() {
    echo >>"$OUT/calls"
    [ "$(wc -l <"$OUT/calls")" -ge 3 ] && echo ready
}
wait_for ready third
wc -l <"$OUT/calls"
TEST_TIMEOUT=0 wait_for never third
echo continued
