"""The scenario scripts of tests/life, tests/hosted, tests/cluster, tests/clients and tests/demo."""

import os
import re
import shutil
from collections.abc import Callable

import pytest
from harness.shell import ROOT, TARGET, Shell, lock, names

# These depend on version-specific code in the library.
LIFE_ON_OLDEST_VERSION = """attempts_commit_synchronously counters_in_shared_memory crash_under_load hot_standby
    purge_with_commit_timestamps replay_durability rows_that_move_during_a_wait""".split()
# The scripts about durability and retention. The SQL edition lacks the subjects of replay_durability and
# late_commits_after_a_wraparound, and large_table_maintenance installs both editions itself.
LIFE_ON_SQL_EDITION = """attempts_commit_synchronously crash_under_load hot_standby purge_on_a_subscriber
    purge_with_commit_timestamps winner_session_dies""".split()
# The others run only if their language is already installed, or with CLIENTS=all.
INSTALLED_CLIENTS = "broker c java node pgbouncer provider python rust schema_tools".split()
CLIENT_SCRIPTS = {path.parent.name: path.read_text() for path in sorted(ROOT.glob("tests/clients/*/run"))}
CLIENTS = list(CLIENT_SCRIPTS)
POOLED_CLIENTS = [f"{name}_pooled" for name in CLIENTS if re.search(r"\bplay |POOL", CLIENT_SCRIPTS[name])]
# Only these depend on the server's version.
LIBPQ_CLIENTS = ["c", "python"]


def marked(tests, **markers):
    """Gives each marker to the tests that it lists."""
    for name in tests:
        yield pytest.param(name, marks=[getattr(pytest.mark, it) for it, chosen in markers.items() if name in chosen])


LIFE = list(marked(names("life", "*.sh"), oldest_version=LIFE_ON_OLDEST_VERSION, quick=["crash_under_load"]))
HOSTED = list(marked(names("hosted", "*.sh"), oldest_version=["install", "fast_paths", "update"]))


@pytest.mark.life
@pytest.mark.parametrize("name", LIFE)
def test_life(sh, start_server, name):
    # These scripts kill backends on purpose.
    start_server(tolerated="terminated by signal 9")
    sh.run('bash "tests/life/$1.sh"', name, EDITION="extension")


@pytest.mark.hosted
@pytest.mark.parametrize("name", [f"life/{name}" for name in LIFE_ON_SQL_EDITION])
def test_life_on_sql_edition(sh: Shell, start_server: Callable[..., None], sql_edition_config: str, name: str) -> None:
    start_server(pg_config=sql_edition_config, tolerated="terminated by signal 9")
    sh.run('bash "tests/$1.sh"', name, EDITION="sql")


@pytest.mark.hosted
@pytest.mark.parametrize("name", HOSTED)
def test_hosted(sh, database, name):
    sh.run('bash "tests/hosted/$1.sh"', name)


@pytest.mark.migrations
@pytest.mark.one_version
@pytest.mark.parametrize("name", ["alembic", "django", "knex", "node-pg-migrate", "pglite"])
def test_migration_tool(sh, database, name):
    sh.run('locked migrations tests/hosted/migrations/run "$1"', name, CLIENTS_INSTALL=1)


@pytest.mark.cluster
@pytest.mark.parametrize("name", names("cluster", "*.sh", "nodes", "load", "servers"))
def test_cluster(sh, installation, name):
    code = """. tests/cluster/servers.sh
              has_citus || skip 'this server has no Citus; pass one as PG_CONFIG'
              nodes_start "${TEST_SETTING:-}"
              env NODES="${NODES[*]}" bash "tests/cluster/$1.sh"
              nodes_are_quiet"""
    sh.run(code, name)


@pytest.mark.clients
@pytest.mark.parametrize("name", LIBPQ_CLIENTS)
def test_libpq_client(sh, start_server, seed, name):
    test_client(sh, start_server, seed, name)


@pytest.mark.clients
@pytest.mark.one_version
@pytest.mark.parametrize("name", [name for name in CLIENTS + POOLED_CLIENTS if name not in LIBPQ_CLIENTS])
def test_client(sh, start_server, seed, name):
    client = name.removesuffix("_pooled")
    start_server(shared=True, template=True)
    is_installed = client in INSTALLED_CLIENTS or os.environ.get("CLIENTS") == "all"
    sh.env |= {"CLIENTS_INSTALL": "1" * is_installed, "CLIENTS_CACHE": str(TARGET / "clients" / client)}
    try:
        with lock(f"client-{client}"):
            sh.run('TEMPLATE=extension create_database; "tests/clients/$1/run"', client, POOLED="1" * (name != client))
    except pytest.skip.Exception as skipped:
        # On Debian, root can install everything that these clients need.
        assert not (name in INSTALLED_CLIENTS and os.geteuid() == 0 and shutil.which("apt-get")), skipped
        raise


@pytest.mark.demo
@pytest.mark.every_version
def test_demo(sh, database):
    sh.run("tests/demo/transcript.sh")
