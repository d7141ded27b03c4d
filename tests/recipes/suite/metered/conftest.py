"""Runs each test on both services. The tests share the databases and the usual processes.

Each service gets one edition, because holds/ tests the SQL files on both. With LONG=1, each gets both.
"""

import functools
import os
from contextlib import ExitStack

import mocks
import pytest
from customers import Client, Customer
from deployment import EXTENSIONS, Service, load
from faults import connect, http_server

USUAL_EDITIONS = {"express": "extension", "fastapi": "sql_edition"}


def pytest_configure(config):
    config.addinivalue_line("markers", "each_edition: depends on how a service reads an edition's results or errors")


def pytest_collection_modifyitems(config, items):
    def is_chosen(item):
        if os.environ.get("LONG") == "1" or "launch" not in item.fixturenames:
            return True
        chosen = item.callspec.params
        return item.get_closest_marker("each_edition") or chosen["edition"] == USUAL_EDITIONS[chosen["framework"]]

    config.hook.pytest_deselected(items=[item for item in items if not is_chosen(item)])
    items[:] = filter(is_chosen, items)


@pytest.fixture(scope="session")
def providers():
    with http_server(mocks.respond) as url:
        yield url


@pytest.fixture(scope="session")
def copies(tmp_path_factory):
    """A function that returns an edition's database, and the copy of the example from which it was loaded."""
    names = []

    @functools.cache
    def copy(edition):
        folder = tmp_path_factory.mktemp(edition)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PGDATABASE", "postgres")
            names.append(load(edition, folder))
        return names[-1], folder / "credits"

    yield copy
    with connect() as server:
        for name in names:
            server.execute(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture(scope="session")
def launch(copies, providers, tmp_path_factory):
    with ExitStack() as stack:

        def launch(framework, edition, **options):
            database, source = copies(edition)
            folder = tmp_path_factory.mktemp(framework)
            service = Service(framework, source, folder, database, **{"providers": providers, **options})
            stack.callback(service.kill)
            return service.wait_until_ready()

        yield launch


@pytest.fixture(scope="session")
def shared(launch):
    return functools.cache(launch)


@pytest.fixture(params=EXTENSIONS)
def framework(request):
    return request.param


@pytest.fixture
def admin(copies, edition, monkeypatch):
    monkeypatch.setenv("PGDATABASE", copies(edition)[0])
    with connect() as connection:
        yield connection
    while mocks.SCRIPTS:
        mocks.SCRIPTS.popitem()[1].resume.set()


@pytest.fixture
def service(admin, shared, framework, edition):
    service = shared(framework, edition)
    start = len(service.log)
    yield service
    print(service.log[start:])


@pytest.fixture
def edited(admin, shared, framework, edition):
    """A function that returns a shared process with one of deployment.EDITS."""
    return lambda edit: shared(framework, edition, edit=edit)


@pytest.fixture
def another(admin, launch, framework, edition):
    """A function that starts a process for this test alone."""
    with ExitStack() as stack:

        def another(**options):
            service = launch(framework, edition, **options)
            stack.callback(lambda: print(service.log))
            stack.callback(service.kill)
            return service

        yield another


@pytest.fixture
def customer(service):
    return Customer(service)


@pytest.fixture(params=["stays", "leaves"])
def client(request):
    return Client(request.param == "stays")
