"""The fault sweep of tests/sweep, with each worker on one of the editions."""

import pytest
from harness.shell import ROOT
from sweep.cases import EXCEPTIONS

pytestmark = pytest.mark.sweep
WORKERS = {
    "python/sqlalchemy": "sql_edition",
    "python/sqlalchemy-async": "extension",
    "python/django": "extension",
    "python/django-pool": "sql_edition",
    "python/flask-route": "extension",
    "typescript/node-postgres": "extension",
    "typescript/postgres.js": "sql_edition",
    "typescript/drizzle": "extension",
    "typescript/fetch-route": "sql_edition",
    "rust/sqlx": "sql_edition",
    "rust/axum-route": "extension",
}
COMMANDS = {
    "python": "python3 tests/sweep/workers/worker.py",
    # A script in an argument imports from the working directory.
    "typescript": 'env -C "$TYPESCRIPT" node --input-type module --eval "$(cat tests/sweep/workers/worker.mjs)"',
    "rust": '"$AXUM_PROGRAMS/sweep-worker"',
}


@pytest.mark.one_version
@pytest.mark.parametrize("name", WORKERS)
def test_sweep(sh, web, database, name):
    package, worker = name.split("/")
    if package == "typescript":
        sh.once("typescript", "need_node; typescript_build")
    elif package == "rust":
        sh.export(sh.once("axum", "FRAMEWORKS=axum axum_programs; declare -p AXUM_PROGRAMS"))
    code = f'web_database "$1"; in_web python3 tests/sweep/sweep.py "$2" {COMMANDS[package]}'
    sh.run(code, WORKERS[name], worker, expect=r"^\d+ cases")


def test_manual_lists_the_exceptions():
    page = (ROOT / "docs/external-calls.md").read_text()
    assert [name for name in EXCEPTIONS if f"| {name} |" not in page] == []
