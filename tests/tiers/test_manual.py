"""The manual: its examples, its recipes under faults, the quick start and the site."""

import subprocess
import sys

import pytest
from harness.shell import ROOT

PAGES = 'python3 -B tests/docs/pages.py "$ROOT"'
CHAPTERS = subprocess.check_output([sys.executable, "-B", ROOT / "tests/docs/pages.py", ROOT, "chapters"], text=True)
CREATE_EXTENSION = "sql -c 'CREATE SCHEMA idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency'"
# The tests of Kafka and of the job queues mostly wait, so they run concurrently with the others.
RECIPES = {"recipes": "--ignore test_kafka.py --ignore test_jobs.py --ignore test_smtp.py", "kafka": "test_kafka.py"}
NEED_CHROMIUM = 'need "${CHROMIUM:-chromium}" chromium'


@pytest.mark.docs
@pytest.mark.parametrize("name", CHAPTERS.split())
def test_chapter(sh, database, name):
    """A chapter is one psql session, named after its anchor. tests/docs/pages.py describes how blocks are marked."""
    sh.once("psycopg", "setup_psycopg")
    code = f"""{PAGES} session "$1" "$OUT" >"$OUT/session.sql"
               grep -qiE 'create extension .*idempotency' "$OUT/session.sql" || {CREATE_EXTENSION}
               PYTHONPATH=$TOOLS/psycopg:$ROOT/clients/python/src \
                   "$PSQL" -X -e -v VERBOSITY=verbose -P pager=off -f "$OUT/session.sql" 2>&1 | tee "$OUT/session.out"
               {PAGES} judge "$1" <"$OUT/session.out" """
    sh.run(code, name)


@pytest.mark.docs
def test_links(sh):
    sh.run(f"{PAGES} links")


@pytest.mark.docs
def test_pages_that_messages_name(sh):
    sh.run("python3 -B tests/docs/guides.py")


@pytest.mark.docs
def test_reference(sh, database):
    sh.run(f"{CREATE_EXTENSION}; sql -f tests/docs/catalog.sql | {PAGES} reference")


@pytest.mark.recipes
@pytest.mark.one_version
@pytest.mark.parametrize("name", RECIPES)
def test_recipes(sh, database, seed, name):
    sh.once("recipes", "recipes_packages; need_node; recipes_node_packages")
    code = f"{NEED_CHROMIUM}; cd tests/recipes; RECIPES_NODE=$WEB/recipes_node in_python recipes pytest {RECIPES[name]}"
    sh.run(code, expect=r"\d passed")


@pytest.mark.recipes
@pytest.mark.one_version
def test_jobs(sh, web, start_server):
    """The conformance suite's environment has Celery, BullMQ, Nodemailer, aiosmtpd and the compiled example."""
    start_server()  # Not a shared server, because the tests restart it.
    code = """need redis-server; need pgrep procps; need openssl; cd tests/recipes
              JOBS_DIST=$WEB_TREE/examples/jobs/dist in_web python3 -m pytest test_jobs.py test_smtp.py"""
    sh.run(code, expect=r"\d passed")


@pytest.mark.quick_start
@pytest.mark.one_version
def test_quick_start(sh, database):
    """Follows the page as a reader who owns an empty database. tests/harness/bare.sh also runs its first blocks."""
    # The cluster's directory is short enough for a socket's path.
    code = """need curl; python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
              sql -c 'CREATE ROLE newcomer LOGIN' -c "ALTER DATABASE $PGDATABASE OWNER TO newcomer"
              python3 -B tests/docs/quick_start.py own-server |
                  PGUSER=newcomer PATH=$CLIENT_BIN:$PATH TMPDIR=$(mktemp -d -p "$CLUSTER") \
                  PIP_CONSTRAINT=$ROOT/tests/conformance/requirements.txt bash | tee "$OUT/session.out"
              python3 -B tests/docs/quick_start.py check <"$OUT/session.out" """
    sh.run(code)


@pytest.mark.site
def test_site_builds(sh):
    sh.once("site", "need_node; scripts/docs.sh")


@pytest.mark.site
@pytest.mark.exhaustive
def test_site_in_browser(sh):
    test_site_builds(sh)
    # A copy, because Node looks for node_modules only in parent directories.
    code = f"""{NEED_CHROMIUM}
               cp tests/docs/site.test.js "$TARGET/site"; cd "$TARGET/site"
               export ROOT CHROMIUM=$(command -v "${{CHROMIUM:-chromium}}")
               node --test --test-reporter spec site.test.js"""
    sh.run(code, expect="pass [1-9]")
