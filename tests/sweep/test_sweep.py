"""Each fault on a direct connection, and each healthy set-up behind each pooler."""

import pytest
from cases import EXCEPTIONS
from harness.selection import marked
from harness.shell import ROOT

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
TOPOLOGIES = [
    "direct/extension",
    "pgbouncer/sql_edition",
    "pgpool_primary/sql_edition",
    # Pgpool-II chooses the server by a function's volatility, which each edition declares itself.
    "pgpool_standby/extension",
    "pgpool_standby/sql_edition",
]
# These workers share their driver with another one.
REPEATED_WORKERS = ["python/django-pool", "typescript/drizzle"]
COMMANDS = {
    "python": "python3 tests/sweep/workers/worker.py",
    # A script in an argument imports from the working directory.
    "typescript": 'env -C "$TYPESCRIPT" node --input-type module --eval "$(cat tests/sweep/workers/worker.mjs)"',
    "rust": '"$AXUM_PROGRAMS/sweep-worker"',
}
HEALTHY = [f"healthy/{package}/{topology}" for package in COMMANDS for topology in TOPOLOGIES]
# The set-ups also run behind PgBouncer, and behind Pgpool-II with a standby.
REPEATED_TOPOLOGIES = [name for name in HEALTHY if "pgpool_primary" in name or "direct" in name]


def prepare(sh, package, edition):
    if package == "typescript":
        sh.once("typescript", "need_node; typescript_build")
    elif package == "rust":
        sh.export(sh.once("axum", "FRAMEWORKS=axum axum_programs; declare -p AXUM_PROGRAMS"))
    sh.run('web_database "$1"; sql -f tests/sweep/schema.sql', edition)


@pytest.mark.one_version
@pytest.mark.parametrize("name", marked(list(WORKERS), exhaustive=REPEATED_WORKERS))
def test_sweep(sh, web, database, name):
    package, worker = name.split("/")
    prepare(sh, package, WORKERS[name])
    sh.run(f'in_web python3 tests/sweep/sweep.py "$1" {COMMANDS[package]}', worker, expect=r"^\d+ cases")


@pytest.mark.one_version
@pytest.mark.parametrize("name", marked(HEALTHY, exhaustive=REPEATED_TOPOLOGIES))
def test_healthy(sh, web, database, name):
    _, package, topology, edition = name.split("/")
    if "pgpool" in topology:
        sh.export(sh.once("pgpool", "need_pgpool; declare -p PATH"))
    prepare(sh, package, edition)
    healthy = f'env PGUSER=shop python3 tests/sweep/healthy.py "$1" {COMMANDS[package]}'
    sh.run(f'in_web tests/sweep/topology.sh "$2" {healthy}', package, topology, expect=r"^\d+ set-ups")


def test_manual_lists_the_exceptions():
    page = (ROOT / "docs/external-calls.md").read_text()
    assert [name for name in EXCEPTIONS if f"| {name} |" not in page] == []
