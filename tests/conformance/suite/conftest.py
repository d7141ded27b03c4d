import functools
import os
import random
import signal
from contextlib import ExitStack, closing

import psycopg
import pytest

pytest.register_assert_rewrite("shop", "support")
from shop import Customer  # noqa: E402
from stripe_mock import Stripe  # noqa: E402
from support import FRAMEWORKS, App, Client  # noqa: E402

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
def connect():
    """Like psycopg.connect, but bypasses PgBouncer."""
    return functools.partial(psycopg.connect, host=os.environ.get("SERVER_HOST"), port=os.environ.get("SERVER_PORT"))


@pytest.fixture(scope="session")
def database(connect):
    """A superuser's connection that bypasses PgBouncer."""
    with connect(autocommit=True) as connection:
        yield connection


@pytest.fixture(scope="session")
def stripe_server():
    return Stripe()


@pytest.fixture
def stripe(stripe_server):
    stripe_server.reset()
    return stripe_server


@pytest.fixture(scope="session")
def apps(stripe_server):
    with ExitStack() as running:

        @functools.cache
        def start(name, **environment):
            return running.enter_context(closing(App(name, **stripe_server.environment, **environment)))

        yield start


@pytest.fixture
def customer(app, database, stripe):
    # Makes the test's first recovery job check its API key.
    database.execute("UPDATE recovery_jobs SET succeeded_at = now() - interval '1 hour'")
    yield Customer(app, database, stripe)
    # The recovery job of a later test would find them.
    database.execute("DELETE FROM idempotency.idempotency_record WHERE operation = 'charge:v1'; DELETE FROM payments")


@pytest.fixture
def order(customer):
    return customer.new_orders()[0]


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
