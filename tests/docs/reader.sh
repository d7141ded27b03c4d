# shellcheck shell=bash
# Uses the manual as its reader does. Writes the transcripts to OUT.

create_extension() { sql -c 'CREATE SCHEMA idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; }

# follow_chapter ANCHOR: runs the chapter's examples in one session, and compares their output with the page.
follow_chapter() {
    python3 -B tests/docs/pages.py "$ROOT" session "$1" "$OUT" >"$OUT/session.sql"
    grep -qiE 'create extension .*idempotency' "$OUT/session.sql" || create_extension
    PATH=$CLIENT_BIN:$PATH PYTHONPATH=$TOOLS/psycopg:$ROOT/clients/python/src \
        "$PSQL" -X -e -v VERBOSITY=verbose -P pager=off -f "$OUT/session.sql" 2>&1 | tee "$OUT/session.out"
    python3 -B tests/docs/pages.py "$ROOT" judge "$1" <"$OUT/session.out"
}

# Follows the quick start as the owner of an empty database.
follow_quick_start() {
    need curl
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
    sql -c 'CREATE ROLE newcomer LOGIN' -c "ALTER DATABASE $PGDATABASE OWNER TO newcomer"
    # The cluster's directory is short enough for a socket's path.
    python3 -B tests/docs/quick_start.py own-server |
        PGUSER=newcomer PATH=$CLIENT_BIN:$PATH TMPDIR=$(mktemp -d -p "$CLUSTER") \
        PIP_CONSTRAINT=$ROOT/tests/conformance/requirements.txt bash | tee "$OUT/session.out"
    python3 -B tests/docs/quick_start.py check <"$OUT/session.out"
}

browse_site() {
    need_chromium
    # A copy, because Node looks for node_modules only in parent directories.
    cp tests/docs/site.test.js "$TARGET/site"
    env -C "$TARGET/site" ROOT="$ROOT" CHROMIUM="$(command -v "${CHROMIUM:-chromium}")" \
        node --test --test-reporter spec site.test.js
}
