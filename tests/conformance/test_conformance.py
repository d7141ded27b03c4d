"""The suite in this folder, which tests every framework adapter over HTTP, and the manual's excerpts of its code."""

import os
import re

import pytest
from harness.selection import LONG
from harness.shell import PYTEST_PASSED, ROOT

pytestmark = pytest.mark.conformance
# The groups run concurrently, each on its own server.
GROUPS = {"django": "django ninja flask", "fastapi": "fastapi axum", "node": "express fastify hono nestjs"}
MARKERS = {"extension/http": "", "sql_edition/http": "not extension", "extension/pgbouncer": "not direct"}


def run_suite(sh, name, frameworks, markers):
    edition, connection = name.split("/")[:2]
    sh.env |= {"FRAMEWORKS": os.environ.get("FRAMEWORKS") or frameworks, "CLIENTS_INSTALL": "1"}
    if name.startswith("extension/http" if LONG else "sql_edition/http"):
        sh.env["EXTRA_APPS"] = "django_atomic fastapi_sync"
    if LONG or "axum" in sh.env["FRAMEWORKS"]:
        sh.export(sh.once("axum", "FRAMEWORKS=axum axum_programs; declare -p AXUM_PROGRAMS"))
    sh.run('need curl; web_database "$1"', edition)
    pool = [ROOT / "tests/clients/pgbouncer/pooled"] * (connection == "pgbouncer")
    command = 'cd "$WEB_TREE/tests/conformance"; SERVER_LOG=$CLUSTER/server.log in_web "$@"'
    sh.run(command, *pool, "pytest", "suite", "-m", markers, expect=PYTEST_PASSED)


def runs():
    for setup, markers in MARKERS.items():
        if setup == "sql_edition/http" and not LONG:
            # One framework for each driver.
            yield pytest.param(setup, "django fastapi fastify axum", f"{markers} and not once", id=setup)
        else:
            marks = [pytest.mark.exhaustive] * setup.endswith("pgbouncer")
            for name, frameworks in GROUPS.items():
                yield pytest.param(f"{setup}/{name}", frameworks, markers, id=f"{setup}/{name}", marks=marks)


@pytest.mark.one_version
@pytest.mark.parametrize(("name", "frameworks", "markers"), list(runs()))
def test_suite(sh, web, database, seed, name, frameworks, markers):
    run_suite(sh, name, frameworks, markers)


@pytest.mark.exhaustive
def test_server_version(sh, web, database, seed):
    # The adapters of one language send the same SQL.
    run_suite(sh, "sql_edition/http", "django fastify", "not once and not slow and not extension and not direct")


# The suite above already runs on the built wheel and archive.
@pytest.mark.exhaustive
@pytest.mark.one_version
@pytest.mark.parametrize("name", [f"install/{name}" for name in ("python", "typescript", "npm11", "npm12")])
def test_install(sh, web, database, name):
    sh.run('tests/conformance/install.sh "$1"', name.removeprefix("install/"))


def test_stripe_mock_starts(sh):
    """As examples/http/README.md describes."""
    sh.run(". tests/conformance/stripe_mock_payment.sh", expect="requires_confirmation")


def without_layout(code):
    """Removes comments, white space and trailing commas, because the manual wraps its lines at a smaller width."""
    return re.sub(r",(?=[)\]}]|$)", "", re.sub(r"(?m)(^|\s)(#|//) .*|\s", "", code))


def test_manual():
    """Each paragraph of the "py" and "ts" blocks occurs in examples/http. Imports are not compared."""
    pages = [ROOT / "README.md", *(page for page in ROOT.glob("docs/*.md") if page.stem not in ("drivers", "jobs"))]
    blocks = [block for page in pages for block in re.findall(r"(?ms)^```(?:py|ts)\n(.*?)^```$", page.read_text())]
    excerpts = [part for block in blocks for part in block.split("\n\n") if not part.startswith(("from ", "import "))]
    names = "python/*.py", "typescript/*.ts", "*/payments/*.*"
    files = [path for name in names for path in ROOT.glob(f"examples/http/{name}")]
    examples = without_layout("".join(path.read_text() for path in files))
    assert excerpts and not [excerpt for excerpt in excerpts if without_layout(excerpt) not in examples]


def test_readme_has_the_tested_order_of_middleware():
    """If authentication comes before the parser, a client's disconnect can leave the handler without a body."""
    [middleware] = re.findall(r"\.use\(captureBody.*", (ROOT / "clients/typescript/README.md").read_text())
    assert middleware in (ROOT / "examples/http/typescript/express_single.ts").read_text()


def test_payment_tables():
    """The tests of the payment recipe run these files instead of the manual's function and grants."""
    page = (ROOT / "docs/payments.md").read_text().replace("webapp", "shop")
    blocks = re.findall(r"(?ms)^```pgsql\n((?:CREATE|GRANT) .*?)^```$", page)
    files = "examples/http/payments/schema.sql", "tests/conformance/schema.sql"
    tested = without_layout("".join((ROOT / name).read_text() for name in files))
    assert blocks and not [block for block in blocks if without_layout(block) not in tested]
