# shellcheck shell=bash
# The variables set here are used by the scripts that source this file.
# shellcheck disable=SC2034
# Tiers that run the manual's examples, the demo, and the scripts that need a dedicated server.

# ---- docs: README.md and docs/*.md --------------------------------------------------------------
#
# A chapter (a heading of the first or second level) is one psql session in a fresh database, with the
# extension in the schema 'idempotency' unless the chapter creates it itself. tests/docs/pages.py describes how
# blocks are marked. A chapter is named after its anchor: requests/did-it-commit is docs/requests.md#did-it-commit.
# The test 'links' checks the links and length of every page, and 'reference' compares docs/reference.md with the
# extension's objects.

tier_docs_files() {
    pages chapters
    printf '%s\n' links reference
}
tier_docs() { serve_tier each_file docs_one; }

pages() { python3 "$ROOT/tests/docs/pages.py" "$ROOT" "$@"; }

docs_one() {
    case $1 in
    links) pages links ;;
    reference) docs_extension && sql -f "$ROOT/tests/docs/catalog.sql" | pages reference ;;
    *) docs_chapter "$1" ;;
    esac
}
docs_extension() { sql -c 'CREATE SCHEMA idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; }

docs_chapter() {
    local script=$OUT/$1/session.sql output=$OUT/$1/session.out status=0
    pages session "$1" "$OUT/$1" >"$script" || return 1
    if grep -q '^\\! python3' "$script"; then locked psycopg docs_python || return 1; fi
    if ! grep -qiE 'create extension .*idempotency' "$script"; then docs_extension || return 1; fi
    FINGERPRINT_SECRET=example PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$TOOLS/psycopg:$ROOT/clients/python/src \
        "$PSQL" -X -e -v VERBOSITY=verbose -P pager=off -f "$script" >"$output" 2>&1 || status=$?
    cat "$output"
    pages judge "$1" <"$output" || status=1
    return "$status"
}
docs_python() { [ -e "$TOOLS/psycopg" ] || pip_folder "$TOOLS/psycopg" 'psycopg[binary]==3.3.10'; }

# ---- recipes: the manual's recipes under faults --------------------------------------------------
#
# Runs pytest in tests/recipes, on the first PostgreSQL version. To select tests, set PYTEST_ADDOPTS='-k NAME'.

tier_recipes_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then say recipes; fi; }
tier_recipes() { if run_test dependencies recipes_dependencies; then serve_tier each_file recipes_one; fi; }

recipes_dependencies() { recipes_packages && (need_chromium); }
recipes_packages() { mkdir -p "$WEB" && locked recipes when_changed recipes_pip tests/recipes/requirements.txt; }
recipes_pip() { web_pip "$WEB/recipes" -r "$ROOT/tests/recipes/requirements.txt"; }
recipes_one() (
    cd "$ROOT/tests/recipes" &&
        PYTHONPATH=$WEB/recipes PYTHONPYCACHEPREFIX=$WEB/pycache PYTHONDONTWRITEBYTECODE='' \
            timeout -k 10 "${TEST_TIMEOUT:-900}" python3 -S -m pytest 3>&-
)
need_chromium() { have "${CHROMIUM:-chromium}" || install_packages chromium; }

# ---- quick_start: docs/quick-start.md ------------------------------------------------------------
#
# Runs the page as a reader who has a server and owns an empty database. Each run downloads Python packages.
# 'tests/harness/bare.sh quick_start' also runs the blocks that install and start PostgreSQL.

tier_quick_start_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then say quick_start; fi; }
tier_quick_start() { serve_tier each_file quick_start_one; }

quick_start() { python3 -B "$ROOT/tests/docs/quick_start.py" "$1"; }
quick_start_one() {
    local output=$OUT/$1/session.out
    (quick_start_tools) || return 1
    sql -c 'CREATE ROLE newcomer LOGIN' -c "ALTER DATABASE $PGDATABASE OWNER TO newcomer" || return 1
    # In the cluster's directory, which is removed afterward and is short enough for a socket's path.
    mkdir "$CLUSTER/tmp"
    quick_start own-server | (cd "$ROOT" && PGUSER=newcomer PATH=$CLIENT_BIN:$PATH TMPDIR=$CLUSTER/tmp \
        PIP_CONSTRAINT=$ROOT/tests/conformance/requirements.txt timeout -k 10 "${TEST_TIMEOUT:-900}" bash 3>&-) |
        tee "$output" && quick_start check <"$output"
}
quick_start_tools() {
    have curl || install_packages curl
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
}

# ---- site: 'make docs', and its result in a browser ----------------------------------------------

tier_site_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then say site; fi; }
tier_site() {
    if ! have_node; then
        skipped site "Node.js 20 or later and npm are required"
    elif run_test build "$ROOT/scripts/docs.sh"; then
        run_test browser site_browser || true
    fi
}
site_browser() (
    need_chromium
    # A copy, because Node looks for node_modules only in parent directories.
    cp "$ROOT/tests/docs/site.test.js" "$TARGET/site" && cd "$TARGET/site" &&
        CHROMIUM=$(command -v "${CHROMIUM:-chromium}") ROOT=$ROOT timeout -k 10 "${TEST_TIMEOUT:-900}" \
            node --test --test-reporter spec site.test.js 3>&-
)

# ---- release: the files that the release workflow publishes --------------------------------------

tier_release_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then say release; fi; }
tier_release() { run_test release bash "$ROOT/tests/release/packages.sh" || true; }

# ---- demo: the transcript of 'make demo' checks itself -------------------------------------------

tier_demo_files() { say demo; }
tier_demo() { serve_tier each_file demo_one; }
demo_one() { "$ROOT/tests/demo/transcript.sh"; }

# ---- life: scripts that crash, restart, upgrade or dump a server, each on a new cluster ----------

tier_life_files() { in_dir tests/life '*.sh'; }
tier_life() {
    local name
    for name in "${FILES[@]}"; do
        KEEP_SERVER_LOG=life-$name-$MAJOR
        cluster_start "$PG_CONFIG"
        run_test "$name" bash "$ROOT/tests/life/$name.sh" || server_log_tail 0
        cluster_stop
    done
}
