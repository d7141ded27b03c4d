# shellcheck shell=bash
# Starts the switch to the extension, and intervenes once it waits for a lock. Takes a function's name and its
# arguments. The variable SWITCH has the manual's command.
. tests/harness/scenario.sh
cd sql/hosted || exit

await_switch() { wait_for t sql -c 'SELECT count(*) > 0 FROM pg_locks WHERE NOT granted'; }

# commit_transaction NAME: commits the prepared transaction that blocks the switch, which must then succeed.
commit_transaction() {
    bash -c "$SWITCH" &
    await_switch
    sql -c "COMMIT PREPARED '$1'"
    wait "$!"
}

# Writes the switch's changes to disk, and crashes the server. The switch must fail.
crash_server() {
    fails bash -c "$SWITCH" &
    await_switch
    sql -U postgres -c CHECKPOINT
    restart_server immediate
    wait "$!"
}

"$@"
