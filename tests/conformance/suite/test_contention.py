"""Requests with and without keys that update one row, from more clients than a server has threads or connections."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import NamedTuple

import pytest
from support import FRAMEWORKS, HERE, App, Client, receive, until

pytestmark = [pytest.mark.once, pytest.mark.slow, pytest.mark.direct]

ROUNDS = 2
TRANSACTION, ATTEMPT = "patient", "attempt_default"
GEVENT = "--worker-class gevent"
NODE = ("express", "fastify", "hono", "hono_fetch", "nestjs")
# The other applications are the probes. The Fetch API adapter runs on Hono's server.
MODULES = {"fastapi": "fastapi_stock", "flask": "flask_stock", "hono_fetch": "fetch_stock"}


class SetUp(NamedTuple):
    app: str
    environment: dict = {}
    then: list = []  # Steps of the plan after the handler's commit.
    warnings: tuple = (0,)  # The acceptable numbers of warnings.


SET_UPS = {
    **{name: SetUp(name) for name in ("axum", "django", "django_atomic", "django_async", "ninja")},
    "django-psycopg2": SetUp("django", {"DRIVER": "psycopg2"}),
    **{f"flask-{driver}": SetUp("flask", {"DRIVER": driver}) for driver in ("psycopg", "psycopg2")},
    "flask-gevent-psycopg": SetUp("flask", {"WORKER": GEVENT, "DRIVER": "psycopg", "HANDLER": "yielding"}),
    "flask-gevent-psycopg2": SetUp("flask", {"WORKER": GEVENT, "DRIVER": "psycopg2"}, warnings=(0, 1)),
    "flask-gevent-psycopg2-yielding": SetUp(
        "flask", {"WORKER": GEVENT, "DRIVER": "psycopg2", "HANDLER": "yielding"}, warnings=(1,)
    ),
    **{
        f"fastapi-{handler}-{driver}": SetUp("fastapi", {"HANDLER": handler, "DRIVER": driver}, warnings=warnings)
        for handler, drivers, warnings in [
            ("async", ["asyncpg", "psycopg"], (0,)),
            ("def", ["psycopg", "psycopg2"], (0,)),
            ("blocking", ["psycopg", "psycopg2"], (0, 1)),
            ("awaiting", ["psycopg"], (1,)),
            ("executor", ["psycopg"], (1,)),
        ]
        for driver in drivers
    },
    **{name: SetUp(name) for name in NODE},
    **{f"{name}-reads-on-pool": SetUp(name, then=[("pool", "SELECT 1")], warnings=(1,)) for name in NODE},
}


def start(set_up):
    folder = HERE / ("apps/contention" if set_up.app in MODULES else "apps")
    return App(set_up.app, MODULES.get(set_up.app), folder, **set_up.environment)


def burst(database, customer, sell, clients, share):
    """Holds the row until every client has sent a request. One client in `share` sends keys. Returns the statuses."""

    def run(number, first):
        statuses = [receive(first).status]
        return statuses + [receive(sell(key(number, turn))).status for turn in range(1, ROUNDS)]

    def key(number, turn):
        return None if number % share else f"{share}-{number}-{turn}"

    with database.transaction():
        database.execute("SELECT FROM stock WHERE customer = %s FOR UPDATE", [customer])
        firsts = [sell(key(number, 0)) for number in range(clients)]
        waiting = "SELECT 1 FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"
        until(lambda: database.execute(waiting).fetchone())
    with ThreadPoolExecutor(clients) as threads:
        return sum(threads.map(run, range(clients), firsts), [])


@pytest.mark.parametrize("name", [name for name in SET_UPS if SET_UPS[name].app.partition("_")[0] in FRAMEWORKS])
def test_all_finish_or_the_first_request_warns(name, database):
    set_up = SET_UPS[name]
    with closing(start(set_up)) as app:
        client, route = Client(app, database), TRANSACTION
        declared = app.written  # The probes also have routes without a mode.
        database.execute("INSERT INTO stock VALUES (%s, 0)", [client.name])
        update = f"UPDATE stock SET sold = sold + 1 WHERE customer = '{client.name}'"

        def sell(key):
            return client.start(route, key=key, steps=[("commit", update), *set_up.then])

        def warnings():
            return sum("attempt" in line.lower() for line in app.output(declared).splitlines())

        assert receive(sell("first")).status == 201
        # A logger can write after the response has been sent.
        until(lambda: warnings() >= min(set_up.warnings))
        assert receive(sell("second")).status == 201
        if reported := warnings():
            route = ATTEMPT  # The warning's advice must work.
        assert reported in set_up.warnings, app.output()

        clients = 60 if set_up.app == "fastapi" else 24  # FastAPI has 40 threads. The other limits are 5 to 10.
        # With few keys, requests without one take the threads. With many, requests with one take the connections.
        for share in (10, 2):
            assert set(burst(database, client.name, sell, clients, share)) == {201}, app.output()[-4000:]
        sold = database.execute("SELECT sold FROM stock WHERE customer = %s", [client.name]).fetchone()[0]
        assert (sold, warnings()) == (2 + 2 * clients * ROUNDS, reported)
