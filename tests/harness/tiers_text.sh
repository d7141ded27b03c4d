# shellcheck shell=bash
# What is set here is used by the scripts that source this file.
# shellcheck disable=SC2034
# Tiers that run what people read: the manual, the demo, and scripts that need a server of their own.

# ---- docs: README.md and docs/*.md --------------------------------------------------------------
#
# A chapter (a heading of the first or second level) is one psql session in a fresh database, with the
# extension in the schema 'idempotency' unless the chapter creates it itself. tests/docs/pages.py says how its
# blocks are marked. Chapters are named as links name them: requests/did-it-commit is
# docs/requests.md#did-it-commit. Two more look at all pages: 'links', and 'reference', which holds
# docs/reference.md against the extension's own objects.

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
    PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$TOOLS/psycopg:$ROOT/clients/python/src "$PSQL" -X -e -v VERBOSITY=verbose -P pager=off -f "$script" >"$output" 2>&1 || status=$?
    cat "$output"
    pages judge "$1" <"$output" || status=1
    return "$status"
}
docs_python() { [ -e "$TOOLS/psycopg" ] || pip_folder "$TOOLS/psycopg" 'psycopg[binary]==3.3.10'; }

# ---- demo: the transcript of 'make demo' checks itself -------------------------------------------

tier_demo_files() { say demo; }
tier_demo() { serve_tier each_file demo_one; }
demo_one() { "$ROOT/tests/demo/transcript.sh"; }

# ---- life: scripts that crash, restart, upgrade or dump a server: each gets one of its own -------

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
