"""A claim that has committed, although its confirmation was lost, must not keep the work from being done."""

from contextlib import nullcontext
from functools import partial

import django.db
import pg_idempotency as package
import pytest
import sqlalchemy
from attempt_support import post_to, until
from fastapi.testclient import TestClient
from pg_idempotency._attempt import store
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from test_core import never, raising, subject  # noqa: F401

# ruff: noqa: F811
DRIVER_ERRORS = django.db.Error, sqlalchemy.exc.DBAPIError


@pytest.fixture
def proxied(subject, wire, monkeypatch):
    """The subject, connected through the proxy."""
    subject.wait(subject.connection.close())
    driver = {"sqlalchemy": "psycopg2", "async sqlalchemy session": "asyncpg"}.get(subject.kind, "psycopg")
    create = create_async_engine if "async" in subject.kind else sqlalchemy.create_engine
    engine = create(f"postgresql+{driver}://shop@127.0.0.1:{wire.port}", poolclass=sqlalchemy.NullPool)
    if subject.kind == "django":
        monkeypatch.setitem(subject.connection.settings_dict, "HOST", "127.0.0.1")
        monkeypatch.setitem(subject.connection.settings_dict, "PORT", wire.port)
    elif "session" in subject.kind:
        subject.connection = (AsyncSession if "async" in subject.kind else Session)(engine)
    else:
        subject.connection = subject.wait(engine.connect().start()) if "async" in subject.kind else engine.connect()
    yield subject
    subject.wait(subject.connection.close())


def lose_claim(subject, wire, operation):
    # In Django's autocommit mode, the statement commits by itself.
    wire.lose = "begin_attempt" if subject.kind == "django" else "COMMIT"
    with pytest.raises(DRIVER_ERRORS):
        subject.attempt(never, operation)


@pytest.mark.parametrize("subject", ["sqlalchemy", "async sqlalchemy"], indirect=True)
def test_lost_claim_is_released(proxied, wire, logged):
    """tests/sweep covers sessions and Django."""
    lose_claim(proxied, wire, "book:v1")
    assert proxied.attempt(lambda run: [run.number, run.may_have_acted], "book:v1").response == [2, False]
    assert logged("") == []


@pytest.mark.parametrize("subject", ["django", "async sqlalchemy session"], indirect=True)
def test_release_keeps_the_doubt_about_an_earlier_run(proxied, wire):
    with pytest.raises(TimeoutError):
        proxied.attempt(raising(TimeoutError))
    lose_claim(proxied, wire, "charge:v1")
    assert proxied.attempt(lambda run: [run.number, run.may_have_acted]).response == [3, True]


@pytest.mark.parametrize("subject", ["django", "sqlalchemy session"], indirect=True)
def test_claim_of_another_worker_is_not_released(proxied, wire, logged):
    proxied.select("""SELECT idempotency.begin_attempt(%s, 'book:v1', 'k', '{"cents": 5}', '1 h')""")
    lose_claim(proxied, wire, "book:v1")
    with pytest.raises(package.InProgressError):
        proxied.attempt(never, "book:v1")
    assert logged("") == []


@pytest.mark.parametrize("second_try", [ConnectionResetError, package.UnavailableError])
def test_route_releases_a_claim_whose_retry_fails_too(case, framework, second_try, monkeypatch):
    def losing(execute):
        async def lose(self, call):
            row = await execute(self, call)
            if call.function == "begin_attempt" and losses:
                raise losses.pop()
            return row

        return lose

    losses, send = [second_try, ConnectionResetError], case.serve(framework)
    for kind in store.BlockingStore, store.LoopStore:
        monkeypatch.setattr(kind, "_execute", losing(kind._execute))
    # The release runs in the background, so FastAPI's event loop must outlast the request.
    with TestClient(case.app) if framework == "fastapi" else nullcontext() as client:
        send = partial(post_to, client, "/", {"Idempotency-Key": "k"}, b"{}") if client else send
        assert (send().problem, case.runs) == ((503, "unavailable"), [])
        assert until(case.notes) == ["the handler did not start"]
        assert (send().status, case.runs[0].may_have_acted) == (201, False)
