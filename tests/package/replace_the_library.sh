#!/usr/bin/env bash
# Replaces a running server's library with a new file, as 'make install', dpkg, 'install' and 'cp --remove-destination'
# do. Existing sessions keep the old library, and new sessions load the new one. With shared_preload_libraries, all
# sessions use the old one until a restart. Overwriting the file in place with 'cp' crashes the server.
. tests/package/helpers.sh
. tests/harness/session.sh
library=$("$PG_CONFIG" --pkglibdir)/idempotency.so
run_make install
cp "$library" "$WORK/release.so"

start_server() {
    cluster_start "$PG_CONFIG" "$@"
    sql -c 'CREATE EXTENSION idempotency' -c 'INSERT INTO account VALUES (1, 1000)'
}
DEBIT="SELECT state FROM debit_request(1, gen_random_uuid()::text, 1)"
# Opens a persistent session, whose first call loads the library.
open_and_debit() {
    open_session
    check 'a new session can debit' completed "$(in_session "$DEBIT")"
}
# Prints 'new' if the session has mapped the installed library, or 'old' if its file has been replaced.
loaded_library() {
    local maps
    maps=$(grep -F "$library" "/proc/$(in_session 'SELECT pg_backend_pid()')/maps")
    if [[ $maps == *"(deleted)"* ]]; then echo old; else echo new; fi
}

for preloaded in '' idempotency; do
    say "with shared_preload_libraries = '$preloaded'"
    # 'make install' skips unchanged files, so start with a different build.
    cp --remove-destination "$OTHER_BUILD" "$library"
    start_server "shared_preload_libraries = '$preloaded'"
    open_and_debit
    run_make install
    check 'an open session keeps its library after make install' old "$(loaded_library)"
    check 'an open session can still debit' completed "$(in_session "$DEBIT")"
    close_session

    cp --remove-destination "$OTHER_BUILD" "$library"
    if [ -n "$preloaded" ]; then expected=old; else expected=new; fi
    open_and_debit
    check "a new session uses the $expected library" $expected "$(loaded_library)"
    close_session

    restart_server fast
    open_and_debit
    check 'after a restart, a session uses the new library' new "$(loaded_library)"
    close_session
    cluster_stop
done

# The debug build is larger, so overwriting it with the release truncates code that the session has mapped.
# The session's next call crashes the server.
start_server
open_and_debit
cp "$WORK/release.so" "$library"
in_session "$DEBIT" || true
wait_for yes succeeds grep 'was terminated by signal' "$CLUSTER/server.log"
