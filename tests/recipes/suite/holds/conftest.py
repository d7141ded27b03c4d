"""Gives each test the database shop, into which an ordinary owner has loaded the files as accounts.md says."""

import functools

import pytest
from faults import connect
from holding import LOAD, install, on_server
from prepaid import OWNER, follow, login


@pytest.fixture(scope="session")
def templates():
    names = []

    @functools.cache
    def template(edition):
        names.append(f"shop_{edition}")
        install(edition, names[-1])
        follow(LOAD, PGDATABASE=names[-1])
        return names[-1]

    yield template
    on_server(*(f"DROP DATABASE {name}" for name in names))


@pytest.fixture
def admin(templates, edition, monkeypatch):
    """A superuser's connection. The accounts 1 and 2 have 1000 credits each."""
    on_server(f"CREATE DATABASE shop OWNER {OWNER} TEMPLATE {templates(edition)} STRATEGY file_copy")
    monkeypatch.setenv("PGDATABASE", "shop")
    with connect() as connection:
        connection.execute("""INSERT INTO idempotency.account VALUES (1, 0), (2, 0);
                              SELECT top_up('first-1', 1, 1000), top_up('first-2', 2, 1000)""")
        yield connection
    on_server("DROP DATABASE shop WITH (FORCE)")


@pytest.fixture
def app(admin):
    with login() as connection:
        yield connection
