"""Round trips to the database, and lost responses from it."""

import math
import operator
import os
import time
import uuid
from contextlib import closing

import pytest
from support import LONG, App, Client, proxy

pytestmark = [pytest.mark.slow, pytest.mark.direct]

DELAY = 0.005
# The round trips that a first request and a replay wait for in transaction mode, as docs/http-reference.md states them.
# The handler inserts one row, which takes three round trips in an ordinary transaction.
ROUND_TRIPS = {
    **dict.fromkeys(["express", "fastify", "hono", "nestjs"], (3, 1)),
    **dict.fromkeys(["django", "django_atomic", "ninja", "flask", "fastapi_sync"], (4, 2)),
    "fastapi": (6, 3),  # asyncpg
    "axum": (5, 3),
}


@pytest.fixture
def network(app, database):
    """A client of a second process, whose database connections pass through a proxy."""

    def forward(data):
        # The Rust crate begins its transaction with COMMIT AND CHAIN, followed by SET.
        return relay.lose is None or relay.lose not in data.replace(b"COMMIT\0C\0\0\0\x08SET\0", b"")

    def count(data):
        # sqlx pings a connection whenever it leaves or enters the pool. The response is a bare ReadyForQuery.
        relay.round_trips += not (app.framework == "axum" and len(data) == 6)

    address = f"{os.environ['PGHOST']}/.s.PGSQL.{os.environ['PGPORT']}"
    with proxy(address, forward, delay=DELAY, on_round_trip=count) as relay:
        relay.round_trips, relay.lose = 0, None
        with closing(App(app.name, PGHOST="127.0.0.1", PGPORT=str(relay.port))) as second:
            yield Client(second, database), relay


def round_trips(network, expected, *request, **plan):
    """Returns the counts for a first request and, if `expected` has two, for its replay."""
    client, relay = network

    def count(key, is_replay):
        time.sleep(2 * DELAY)  # Lets a statement finish that the previous response did not wait for.
        before = relay.round_trips
        response = client.send(*request, key=key, **plan)
        assert (response.status, response.replayed) == (201, is_replay)
        return relay.round_trips - before

    # Connecting, preparing and a busy machine can only add round trips, so the minimum counts.
    least = (math.inf,) * len(expected)
    for sample in range(200):
        key = uuid.uuid4().hex
        least = tuple(min(old, count(key, is_replay)) for old, is_replay in zip(least, (False, True), strict=False))
        if sample >= (11 if LONG else 3) and all(map(operator.le, least, expected)):
            break
    return least


def test_round_trips_and_lost_connections(network, app):
    client, relay = network
    # The examples' /orders uses asyncpg in both FastAPI applications, and reloads its row in Flask.
    order = ["default"] if app.name in ("fastapi_sync", "flask") else ["/orders", {"item": "lamp"}]
    assert round_trips(network, ROUND_TRIPS[app.name], *order) == ROUND_TRIPS[app.name]
    if app.name == "fastapi":
        # A session.begin() block in the dependency needs no savepoint.
        assert round_trips(network, (5,), "block", steps=[("plain", "SELECT 1")]) == (5,)
    assert round_trips(network, (2, 1), "attempt_default", steps=[]) == (2, 1)

    # The confirmation of COMMIT is lost, and then everything, on old and on new connections.
    orders = client.count()
    for relay.lose in (b"COMMIT\0", b"", b""):
        assert client.send().status == (500 if app.name == "django_atomic" else 503)
    relay.lose = None
    assert client.retry().replayed and client.count() == orders + 1
