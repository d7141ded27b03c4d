"""Work that a call avoids: statements, and memory that outlives its request."""

import asyncio
import gc
import weakref
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any
from uuid import uuid4

import django.db
import django_support
import psycopg
import pytest
from comparison import new_key
from django.core.handlers.wsgi import WSGIHandler
from django.http import HttpResponse
from django.test import RequestFactory
from django.test.utils import CaptureQueriesContext
from django.urls import path
from fastapi import FastAPI, Request
from pg_idempotency import aio, consume
from pg_idempotency.django import idempotent
from pg_idempotency.fastapi import Idempotency
from proxy import Proxy
from round_trip_support import engine_of, flask, url
from rules_support import call_asgi
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

Database = psycopg.Connection[Any]


class Payload:
    """Stands for a large body, and is reachable only from its request."""


@pytest.fixture
def without_gc() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


def nothing(_connection: object) -> None:
    pass


def test_consume_on_psycopg_sends_nothing_between_its_callback_and_commit(wire: Proxy) -> None:
    with engine_of(wire) as engine, Session(engine) as session:
        consume(session, "orders", str(uuid4()), None, nothing)
    with psycopg.connect(user="shop", host="127.0.0.1", port=wire.port) as connection:
        consume(connection, "orders", str(uuid4()), None, nothing)
    sent = [statement for statements in wire.take() for statement in statements]
    assert [sent[index + 1] for index, each in enumerate(sent) if "accept_message" in each] == ["COMMIT"] * 2
    with CaptureQueriesContext(django.db.connection) as captured:
        consume(django.db.connection, "orders", str(uuid4()), None, nothing)
    assert "SELECT 1" not in [query["sql"] for query in captured]


@pytest.mark.usefixtures("database")
@pytest.mark.parametrize("uses_sqlalchemy", [False, True])
def test_async_consume_fails_if_a_waiting_task_aborts_its_transaction(uses_sqlalchemy: bool) -> None:
    async def main() -> None:
        tasks: list[asyncio.Task[object]] = []

        async def handle(connection: Any) -> None:
            execute = connection.exec_driver_sql if uses_sqlalchemy else connection.execute
            tasks.append(asyncio.create_task(execute("SELECT 1 / 0")))
            await execute("SELECT pg_sleep(0.02)")  # The task now waits for the connection.

        engine = create_async_engine(url(None, "psycopg"), poolclass=NullPool)
        opening = engine.connect() if uses_sqlalchemy else await psycopg.AsyncConnection.connect(user="shop")
        async with opening as opened:
            with pytest.raises(Exception, match="current transaction is aborted"):
                await aio.consume(opened, "orders", str(uuid4()), None, handle)
            await asyncio.gather(*tasks, return_exceptions=True)

    asyncio.run(main())


@pytest.mark.usefixtures("database")
def test_consume_in_run_sync_fails_if_a_waiting_task_aborts_its_transaction() -> None:
    async def main() -> None:
        tasks: list[asyncio.Task[object]] = []

        def handle(synchronous: Any) -> None:
            tasks.append(asyncio.create_task(connection.exec_driver_sql("SELECT 1 / 0")))
            synchronous.exec_driver_sql("SELECT pg_sleep(0.02)")  # The task now waits for the connection.

        async with create_async_engine(url(None, "psycopg"), poolclass=NullPool).connect() as connection:
            with pytest.raises(Exception, match="current transaction is aborted"):
                await connection.run_sync(consume, "orders", str(uuid4()), None, handle)
            await asyncio.gather(*tasks, return_exceptions=True)

    asyncio.run(main())


def test_consume_fails_if_django_would_roll_back_silently(database: Database) -> None:
    with pytest.raises(django.db.transaction.TransactionManagementError):
        consume(django.db.connection, "orders", str(uuid4()), None, lambda connection: connection.set_rollback(True))


@pytest.mark.parametrize("notices", [False, True])
def test_consume_fails_if_its_connection_is_lost_in_the_callback(database: Database, notices: bool) -> None:
    def lose(connection: Database) -> None:
        database.execute("SELECT pg_terminate_backend(%s)", [connection.info.backend_pid])
        with suppress(psycopg.OperationalError):
            if notices:
                connection.execute("SELECT pg_sleep(60)")

    with psycopg.connect(user="shop") as connection, pytest.raises(Exception, match="terminat|closed|lost"):
        consume(connection, "orders", str(uuid4()), None, lose)


def test_sqlalchemy_reports_no_release_that_is_not_sent(wire: Proxy, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level("INFO", "sqlalchemy.engine"), flask(wire, "psycopg") as send:
        assert send(new_key()).status_code == 201
    assert "complete_request" in caplog.text and "RELEASE" not in caplog.text


@pytest.mark.usefixtures("database", "without_gc")
@pytest.mark.parametrize("mode", django_support.MODES)
def test_fastapi_frees_a_request_without_a_garbage_collection(mode: str) -> None:
    engine, app, key = create_async_engine(url(None, "psycopg")), FastAPI(), new_key()
    payloads: list[weakref.ref[Payload]] = []

    async def get_session() -> Any:
        async with AsyncSession(engine) as session:
            yield session

    async def scope(request: Request) -> str:
        payloads.append(weakref.ref(request.scope.setdefault("payload", Payload())))
        return "ada"

    async def endpoint() -> None:
        pass

    async def main() -> None:
        # The first requests connect, and so create objects that keep a copy of their context.
        for headers in new_key(), key, key:
            assert await asyncio.create_task(call_asgi(app, headers)) == 200
        await asyncio.sleep(0)
        assert [payload() for payload in payloads[1:]] == [None, None]
        await engine.dispose()

    adapter = Idempotency(session=get_session, scope=scope, unused_transaction="ignore")
    adapter.init_app(app)
    protection: Any = adapter(**django_support.MODES[mode])
    if mode == "attempt":
        app.post("/")(protection(endpoint))
    else:
        app.post("/", dependencies=[protection])(endpoint)
    asyncio.run(main())


@pytest.mark.usefixtures("database", "without_gc")
def test_django_frees_a_request_without_a_garbage_collection() -> None:
    requests: list[Callable[[], object]] = []

    def scope(request: object) -> str:
        requests.append(weakref.ref(request))
        return "ada"

    protect = idempotent(scope=scope, mode="transaction", unused_transaction="ignore")
    django_support.serve_patterns([path("", protect(lambda _: HttpResponse(status=201)))])
    create = partial(RequestFactory().post, "/", "{}", content_type="application/json", headers=new_key())
    for _ in range(2):
        assert WSGIHandler().get_response(create()).status_code == 201
    assert [request() for request in requests] == [None, None]
