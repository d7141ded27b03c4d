import functools
import json
import os
import random
import signal
import threading
from contextlib import ExitStack, closing, suppress
from http.server import BaseHTTPRequestHandler

import psycopg
import pytest

pytest.register_assert_rewrite("support")
from support import FRAMEWORKS, App, Client, serving  # noqa: E402

SEED = int(os.environ.get("SEED") or random.randrange(10**9))

# Stops the applications when the harness ends the run.
signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_generate_tests(metafunc):
    if "app" in metafunc.fixturenames:
        only = metafunc.definition.get_closest_marker("only")
        extra = os.environ.get("EXTRA_APPS", "").split()
        names = FRAMEWORKS + [name for name in extra if name.partition("_")[0] in FRAMEWORKS]
        # Django's transactions need synchronous views.
        names = [name for name in names if name != "django_async"]
        if metafunc.definition.get_closest_marker("attempt"):
            # These tests count a handler's runs by its commits, which ATOMIC_REQUESTS can roll back.
            names = [name for name in names if name != "django_atomic"] + ["django_async"] * ("django" in names)
        names = [name for name in names if not only or name in only.args or name.partition("_")[0] in only.args]
        metafunc.parametrize("app", names, indirect=True)


def pytest_collection_modifyitems(items):
    """Processes with disjoint FRAMEWORKS share no test, and skip none on behalf of another."""

    def belongs_here(item):
        only = item.get_closest_marker("only")
        is_empty = any("empty parameter set" in mark.kwargs.get("reason", "") for mark in item.iter_markers("skip"))
        return not is_empty and (not only or any(name.partition("_")[0] in FRAMEWORKS for name in only.args))

    items[:] = filter(belongs_here, items)


@pytest.fixture(scope="session")
def database():
    """A superuser's connection that bypasses PgBouncer."""
    host, port = os.environ.get("SERVER_HOST"), os.environ.get("SERVER_PORT")
    with psycopg.connect(host=host, port=port, autocommit=True) as connection:
        yield connection


class Provider(BaseHTTPRequestHandler):
    """Deduplicates by key, declines 402 cents, and rejects -1 or none. The first request for some amounts fails."""

    LOST = {500: "charged", 502: "declined", 503: "not received"}

    def do_POST(self):
        key, body = self.headers["Idempotency-Key"], self.rfile.read(int(self.headers["Content-Length"]))
        calls, charges, cents = self.server.calls, self.server.charges, json.loads(body).get("cents") or -1
        lost = key not in calls and self.LOST.get(cents)
        calls.append(key)
        self.server.responding.wait(120)
        if cents not in (-1, 402, 502) and lost != "not received":
            charges[key] = f"ch_{key}"
        if not lost:
            self.respond(200 if key in charges else 400 if cents == -1 else 402, {"id": charges.get(key)})

    def do_GET(self):
        charge = self.server.charges.get(self.path.partition("?key=")[2])
        self.respond(200, [{"id": charge}] if charge else [])

    def respond(self, status, body):
        with suppress(ConnectionError):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    def log_message(self, *arguments):
        pass


@pytest.fixture(scope="session")
def provider_server():
    with serving(Provider) as server:
        server.url = f"http://127.0.0.1:{server.port}/charges"
        yield server


@pytest.fixture
def provider(provider_server):
    provider_server.calls, provider_server.charges, provider_server.responding = [], {}, threading.Event()
    provider_server.responding.set()
    yield provider_server
    provider_server.responding.set()


@pytest.fixture(scope="session")
def apps(provider_server):
    with ExitStack() as running:
        yield functools.cache(lambda name: running.enter_context(closing(App(name, PROVIDER_URL=provider_server.url))))


@pytest.fixture
def app(request, apps):
    app = apps(request.param)
    start = app.written
    yield app
    print(app.output(start))  # For the report of a failure.


@pytest.fixture
def generator():
    print(f"repeat with SEED={SEED}")
    return random.Random(SEED)


@pytest.fixture
def client(app, database):
    return Client(app, database)


@pytest.fixture(params=["", "attempt_"], ids=["transaction", "attempt"])
def mode(request):
    """The prefix of a variant's name."""
    return request.param
