# shellcheck shell=bash
# Runs each argument, a call, three times: in a first transaction, in a retry that races with it, and in a later retry.
# Prints the SQLSTATE of each call that fails in the first transaction.
. tests/harness/assertions.sh

run_all() { printf '%s;\n' "$@" | sql -v ON_ERROR_STOP=0 -v ON_ERROR_ROLLBACK=on -v VERBOSITY=sqlstate -o /dev/null 2>&1; }
ended_or_waiting() { sql -c "SELECT $(wc -l <"$OUT/ended") + count(DISTINCT pid) FROM pg_locks WHERE NOT granted"; }

: >"$OUT/ended"
run_all BEGIN "$@" "PREPARE TRANSACTION 'first'" | sed -n 's/.*ERROR:  //p'
for call; do { run_all "$call" >>"$OUT/retries"; echo >>"$OUT/ended"; } & done
wait_for $# ended_or_waiting
sql -c "COMMIT PREPARED 'first'"
wait
run_all "$@" >>"$OUT/retries"
