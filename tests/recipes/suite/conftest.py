"""Gives each test an empty database, once with each edition. PGHOST (a socket directory), PGPORT and PGUSER must name a
superuser's connection to a throwaway server on which the extension is available."""

import functools
import os
import socket
import ssl
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing

import psycopg
import pytest
from faults import connect, count, self_signed, until
from manual import ROOT

EDITIONS = {
    "extension": "CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency",
    "sql_edition": "SET idempotency_sql.install_schema = idempotency;"
    + (ROOT / "sql/hosted/idempotency.sql").read_text(),
}
TABLES = "SELECT 'idempotency.' || tablename FROM pg_tables WHERE schemaname = 'idempotency'"
# Changes if a test creates, alters or grants anything outside the schema public.
CATALOG = "SELECT " + ", ".join(
    f"(SELECT sum(hashtext(xmin::text)) FROM pg_{name})" for name in ("namespace", "class", "proc", "depend")
)
os.environ.update(FINGERPRINT_SECRET="test", no_proxy="127.0.0.1", AWS_EC2_METADATA_DISABLED="true")


def pytest_generate_tests(metafunc):
    test = metafunc.definition
    is_chosen = any("edition" in mark.args[0] for mark in test.iter_markers("parametrize"))
    if "edition" in metafunc.fixturenames and not is_chosen:
        metafunc.parametrize("edition", ["extension"] if test.get_closest_marker("extension") else EDITIONS)


def on_server(statement: str, *arguments: object) -> int:
    """Returns the statement's row count. It gets a new connection, because a test may have restarted the server."""
    with psycopg.connect(dbname="postgres", autocommit=True) as connection:
        return connection.execute(statement, arguments or None).rowcount


class Database:
    """Creating and dropping a database takes longer than most tests, so it is emptied and reused where possible."""

    def __init__(self, edition):
        self.name = f"recipe_{uuid.uuid4().hex}"
        on_server(f"CREATE DATABASE {self.name}_template TEMPLATE template0")
        with psycopg.connect(dbname=f"{self.name}_template") as connection:
            connection.execute(EDITIONS[edition])
            tables = [name for (name,) in connection.execute(TABLES)]
            self.tables = [name for name in tables if not count(connection, name)]
        self.create()

    def create(self):
        on_server(f"CREATE DATABASE {self.name} TEMPLATE {self.name}_template STRATEGY file_copy")
        with psycopg.connect(dbname=self.name) as connection:
            self.catalog = self.empty(connection)

    def empty(self, connection):
        connection.execute("SET session_replication_role = replica; DROP SCHEMA public CASCADE")
        connection.execute(";".join(f"DELETE FROM {table}" for table in self.tables))
        catalog = connection.execute(CATALOG).fetchone()
        connection.execute("CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC")
        return catalog

    def reset(self):
        sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = %s"
        until(lambda: not on_server(sessions, self.name))
        with psycopg.connect(dbname=self.name) as connection:
            is_unchanged = self.empty(connection) == self.catalog
        if not is_unchanged:
            on_server(f"DROP DATABASE {self.name} WITH (FORCE)")
            self.create()

    def close(self):
        for name in (self.name, f"{self.name}_template"):
            on_server(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture(scope="session")
def databases():
    with ExitStack() as stack:
        yield functools.cache(lambda edition: stack.enter_context(closing(Database(edition))))


@pytest.fixture
def database(databases, edition):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PGDATABASE", databases(edition).name)
        with connect() as connection:
            yield connection
    databases(edition).reset()


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """The provider's port. This socket reserves it, and refuses connections while no provider listens."""
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ssl.SSLContext]:
    """The provider's TLS context. Python and Node.js trust its certificate."""
    certificate = tmp_path_factory.mktemp("tls") / "provider.pem"
    with pytest.MonkeyPatch.context() as patch:
        for name in "SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS":
            patch.setenv(name, str(certificate))
        yield self_signed(certificate)
