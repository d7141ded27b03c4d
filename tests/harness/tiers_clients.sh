# shellcheck shell=bash
# ---- clients: what applications do, in their own languages --------------------------------------
#
# Each folder of tests/clients that has a program 'run' is called with PGHOST, PGPORT, PGUSER and PGDATABASE: a
# database of its own, with the extension in its schema public; and with CLIENTS_CACHE, a folder for what it
# installs. One that cannot run here prints 'SKIPPED: ' with the reason and exits with 77.
#
# The tier runs what is in CLIENTS_ALWAYS, for which it installs Debian's packages that are missing, and of the
# rest what finds its language here. 'make clients' (CLIENTS=all) installs for all of them. Clients do not depend on
# the server's version: after the first one of a run only CLIENTS_EACH are run.
#
# What plays a scenario or serves HTTP is run once more as NAME_pooled, with POOLED=1: behind PgBouncer.

CLIENTS_ALWAYS=" broker c java node pgbouncer provider python rust schema_tools "
CLIENTS_EACH=" c python "

tier_clients_files() {
    local run name
    for run in "$ROOT"/tests/clients/*/run; do
        name=$(basename "$(dirname "$run")")
        if [ "$MAJOR" = "${VERSIONS[0]}" ]; then
            say "$name"
            if grep -qE '\bplay |POOL' "$run"; then say "${name}_pooled"; fi
        elif [[ $CLIENTS_EACH = *" $name "* ]]; then
            say "$name"
        fi
    done
}
tier_clients() { serve_tier each_client; }
each_client() {
    local name client install
    extension_template || return
    for name in "${FILES[@]}"; do
        client=${name%_pooled} install=""
        mkdir -p "$TARGET/clients/$client"
        if [ "${CLIENTS:-}" = all ] || [[ $CLIENTS_ALWAYS = *" $client "* ]]; then install=1; fi
        CLIENTS_INSTALL=$install CLIENTS_CACHE=$TARGET/clients/$client TEMPLATE=extension \
            run_test "$name" locked "client-$client" with_database client_one "$name" || true
    done
}
client_one() {
    local status=0
    POOLED=$(if [[ $1 = *_pooled ]]; then say 1; fi) \
        timeout -k 10 "${TEST_TIMEOUT:-300}" "$ROOT/tests/clients/${1%_pooled}/run" 3>&- || status=$?
    # Root can have whatever is asked for always: there, a client that is left out is no answer.
    if [ "$status" = "$SKIP_STATUS" ] && [[ $CLIENTS_ALWAYS = *" $1 "* ]] && is_root && have apt-get; then status=1; fi
    return "$status"
}
