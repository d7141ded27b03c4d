"""The script `run` of each directory in this folder, on a direct connection and through PgBouncer."""

import os
import re
import shutil

import pytest
from harness.shell import ROOT, TARGET, lock

pytestmark = pytest.mark.clients
# The others run only if their language is already installed, or with CLIENTS=all.
INSTALLED_CLIENTS = "broker c java node pgbouncer provider python rust schema_tools".split()
CLIENT_SCRIPTS = {path.parent.name: path.read_text() for path in sorted(ROOT.glob("tests/clients/*/run"))}
CLIENTS = list(CLIENT_SCRIPTS)
POOLED_CLIENTS = [f"{name}_pooled" for name in CLIENTS if re.search(r"\bplay |POOL", CLIENT_SCRIPTS[name])]
# Only these depend on the server's version.
LIBPQ_CLIENTS = ["c", "python"]


def run_client(sh, start_server, name):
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


@pytest.mark.parametrize("name", LIBPQ_CLIENTS)
def test_libpq_client(sh, start_server, seed, name):
    run_client(sh, start_server, name)


@pytest.mark.one_version
@pytest.mark.parametrize("name", [name for name in CLIENTS + POOLED_CLIENTS if name not in LIBPQ_CLIENTS])
def test_client(sh, start_server, seed, name):
    run_client(sh, start_server, name)
