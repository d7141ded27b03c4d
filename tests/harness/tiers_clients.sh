# shellcheck shell=bash
# ---- clients: application code in various languages ---------------------------------------------
#
# Each tests/clients/*/run is one test. PGHOST, PGPORT, PGUSER and PGDATABASE identify a dedicated database with the
# extension in schema public, and CLIENTS_CACHE is a directory for the client's dependencies. A client that cannot run
# prints 'SKIPPED: ' and the reason, and exits with 77.
#
# The tier installs missing Debian packages for the clients in CLIENTS_ALWAYS. The others run only if their language is
# already installed, or with 'make clients' (CLIENTS=all), which installs packages for all. Clients do not depend on the
# server version, so only those in CLIENTS_EACH run on versions after the first.
#
# A client whose script uses play or POOL runs a second time behind PgBouncer, as NAME_pooled with POOLED=1.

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
    # On Debian, root can install everything that CLIENTS_ALWAYS needs, so skipping one of them is a failure.
    if [ "$status" = "$SKIP_STATUS" ] && [[ $CLIENTS_ALWAYS = *" $1 "* ]] && is_root && have apt-get; then status=1; fi
    return "$status"
}
