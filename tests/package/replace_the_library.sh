#!/usr/bin/env bash
# Replaces a running server's library with a new file, as 'make install', dpkg, 'install' and 'cp --remove-destination'
# do. Existing sessions keep the old library, and new sessions load the new one. With shared_preload_libraries, all
# sessions use the old one until a restart. Overwriting the file in place with 'cp' crashes the server.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
library=$("$PG_CONFIG" --pkglibdir)/idempotency.so
in_source install
cp "$library" "$WORK/release.so"

# begin KEY opens a persistent session. ask STATEMENT runs a statement in it, and prints the result.
begin() {
    coproc SESSION { sql 2>&1; }
    # The first call loads the library.
    ask "SELECT debit_once(1, '$1', 1) IS NOT NULL" >/dev/null
}
ask() {
    local line
    echo "$1;" >&"${SESSION[1]}"
    IFS= read -r -t 60 -u "${SESSION[0]}" line || line='no answer'
    printf '%s\n' "$line"
}
end() {
    echo '\q' >&"${SESSION[1]}"
    wait "$SESSION_PID" || true
}
# loaded: prints 'new' if the session has mapped the installed library, or 'old' if its file has been replaced.
loaded() {
    local maps
    maps=$(grep -F "$library" "/proc/$(ask 'SELECT pg_backend_pid()')/maps")
    if [[ $maps == *"(deleted)"* ]]; then echo old; else echo new; fi
}

for preloaded in '' idempotency; do
    say "with shared_preload_libraries = '$preloaded'"
    # 'make install' skips unchanged files, so start with a different build.
    cp --remove-destination "$OTHER_BUILD" "$library"
    cluster_start "$PG_CONFIG" "shared_preload_libraries = '$preloaded'"
    sql -c 'CREATE EXTENSION idempotency' -c 'INSERT INTO account VALUES (1, 1000)'
    begin a
    in_source install
    check "after 'make install' a session has the library that it had" old "$(loaded)"
    check '  and goes on' t "$(ask "SELECT debit_once(1, 'b', 1) IS NOT NULL")"
    end
    cp --remove-destination "$OTHER_BUILD" "$library"
    begin c
    check 'a new session' "$(if [ -n "$preloaded" ]; then echo old; else echo new; fi)" "$(loaded)"
    end
    cluster_ctl restart -m fast -w
    begin d
    check 'and after a restart' new "$(loaded)"
    end
    cluster_stop
done

# The debug build is larger, so overwriting it with the release truncates code that the session has mapped.
cluster_start "$PG_CONFIG"
sql -c 'CREATE EXTENSION idempotency' -c 'INSERT INTO account VALUES (1, 1000)'
begin a
cp "$WORK/release.so" "$library"
say "  its session answers: $(ask "SELECT debit_once(1, 'b', 1) IS NOT NULL")"
# Overwriting the library with cp crashes the server.
wait_for yes succeeds grep 'was terminated by signal' "$CLUSTER/server.log"
cluster_stop
