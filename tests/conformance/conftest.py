import functools
import json
import os
import signal
import threading
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler

import psycopg
import pytest

pytest.register_assert_rewrite("support")
from support import FRAMEWORKS, App, Client, serving  # noqa: E402

# Stops the applications when the harness ends the run.
signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_generate_tests(metafunc):
    if "app" in metafunc.fixturenames:
        only = metafunc.definition.get_closest_marker("only")
        names = FRAMEWORKS + os.environ.get("EXTRA_APPS", "").split()
        # Django's transactions need synchronous views.
        names = [name for name in names if name != "django_async"]
        if metafunc.definition.get_closest_marker("attempt"):
            # These tests count a handler's runs by its commits, which ATOMIC_REQUESTS can roll back.
            names = [name for name in names if name != "django_atomic"] + ["django_async"] * ("django" in names)
        names = [name for name in names if not only or name in only.args or name.partition("_")[0] in only.args]
        metafunc.parametrize("app", names, indirect=True)


@pytest.fixture(scope="session")
def database():
    """A superuser's connection that bypasses PgBouncer."""
    host, port = os.environ.get("SERVER_HOST"), os.environ.get("SERVER_PORT")
    with psycopg.connect(host=host, port=port, autocommit=True) as connection:
        yield connection


class Provider(BaseHTTPRequestHandler):
    """Deduplicates by key. Declines 402 cents, and loses its first response to a charge of 500 cents."""

    def do_POST(self):
        key, cents = self.headers["Idempotency-Key"], json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.calls.append(key)
        self.server.responding.wait(120)
        if cents != {"cents": 500} or self.server.calls.count(key) > 1:
            self.send_response(402 if cents == {"cents": 402} else 200)
            self.end_headers()
            self.wfile.write(json.dumps({"id": f"ch_{key}"}).encode())


@pytest.fixture(scope="session")
def provider_server():
    with serving(Provider) as server:
        yield server


@pytest.fixture
def provider(provider_server):
    provider_server.calls, provider_server.responding = [], threading.Event()
    provider_server.responding.set()
    return provider_server


@pytest.fixture(scope="session")
def apps(provider_server):
    url = f"http://127.0.0.1:{provider_server.port}/charges"
    with ExitStack() as running:
        yield functools.cache(lambda name: running.enter_context(closing(App(name, PROVIDER_URL=url))))


@pytest.fixture
def app(request, apps):
    return apps(request.param)


@pytest.fixture
def client(app, database):
    return Client(app, database)


@pytest.fixture(params=["", "attempt_"], ids=["transaction", "attempt"])
def mode(request):
    """The prefix of a variant's name."""
    return request.param
