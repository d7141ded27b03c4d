# shellcheck shell=bash
# One psql session that stays open while a test runs other commands. Requires scenario.sh.

# open_session [PSQL_ARGUMENT...]: an error ends the session, unless the arguments include -v ON_ERROR_STOP=0.
# shellcheck disable=SC2120
open_session() { coproc SESSION { run "$@" || true; }; }
# in_session STATEMENTS: waits for them, and prints their results and messages. Fails if the session ends, or is silent
# for 60 seconds. It works in "$(...)", but not in a pipeline, where bash closes the session's descriptors.
in_session() {
    local line
    # After psql exits, a write raises SIGPIPE, and bash unsets SESSION. Either would end "$(...)" without failing the
    # test. So the write runs in cat, a separate process, and the invalid descriptor 'ended' causes an ordinary error.
    {
        cat <<<"$1; \\echo END" >&3
        while read -r -t 60 line; do
            if [ "$line" = END ]; then return; fi
            say "$line"
        done
    } <&"${SESSION[0]:-ended}" 3>&"${SESSION[1]:-ended}"
    false 'the session has ended or hangs'
}
# Rolls back any open transaction. Only in_session detects errors.
close_session() {
    local pid=$SESSION_PID
    say '\quit' >&"${SESSION[1]}"
    wait "$pid"
}
