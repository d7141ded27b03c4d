"""Gives each test a new database, once with each edition. PGHOST (a socket directory), PGPORT and PGUSER must name a
superuser's connection to a throwaway server on which the extension is available."""

import os
import uuid

import psycopg
import pytest
from faults import connect
from manual import ROOT

EDITIONS = {
    "extension": "CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency",
    "sql_edition": "SET idempotency_sql.install_schema = idempotency;"
    + (ROOT / "sql/hosted/idempotency.sql").read_text(),
}
os.environ.update(FINGERPRINT_SECRET="test", no_proxy="127.0.0.1", AWS_EC2_METADATA_DISABLED="true")


def pytest_generate_tests(metafunc):
    test = metafunc.definition
    is_chosen = any("edition" in mark.args[0] for mark in test.iter_markers("parametrize"))
    if "edition" in metafunc.fixturenames and not is_chosen:
        metafunc.parametrize("edition", ["extension"] if test.get_closest_marker("extension") else EDITIONS)


@pytest.fixture(scope="session")
def server():
    with psycopg.connect(dbname="postgres", autocommit=True) as connection:
        yield connection


@pytest.fixture(scope="session")
def templates(server):
    names = {edition: f"{edition}_{uuid.uuid4().hex}" for edition in EDITIONS}
    for edition, name in names.items():
        server.execute(f"CREATE DATABASE {name} TEMPLATE template0")
        with psycopg.connect(dbname=name) as connection:
            connection.execute(EDITIONS[edition])
    yield names
    for name in names.values():
        server.execute(f"DROP DATABASE {name}")


@pytest.fixture
def database(server, templates, edition, monkeypatch):
    name = f"recipe_{uuid.uuid4().hex}"
    server.execute(f"CREATE DATABASE {name} TEMPLATE {templates[edition]} STRATEGY file_copy")
    monkeypatch.setenv("PGDATABASE", name)
    with connect() as connection:
        yield connection
    server.execute(f"DROP DATABASE {name} WITH (FORCE)")
