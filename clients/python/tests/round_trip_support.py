"""Applications whose handler inserts one row, connected through the proxy."""

import re
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import django_support
import proxy
import pytest
from comparison import add, new_key
from django.db import connection
from django.http import HttpResponse
from fastapi import FastAPI, Response
from fastapi.testclient import TestClient
from pg_idempotency.django import idempotent
from rules_support import flask_app, send_to
from sqlalchemy import Engine, create_engine
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, create_async_engine
from sqlalchemy.orm import Session
from test_fastapi_comparison import S, application

Send = Callable[[dict[str, str]], Any]
BODY = "confidential"


def insert(session: Session) -> None:
    add(session, new_key()["Idempotency-Key"])


def insert_and_commit(session: Session) -> None:
    insert(session)
    session.commit()


def url(wire: proxy.Proxy | None, driver: str) -> str:
    return f"postgresql+{driver}://shop@" + (f"127.0.0.1:{wire.port}" if wire else "")


@contextmanager
def engine_of(wire: proxy.Proxy, driver: str = "psycopg", **options: Any) -> Iterator[Engine]:
    engine = create_engine(url(wire, driver), **options)
    try:
        yield engine
    finally:
        engine.dispose()


@contextmanager
def flask(wire: proxy.Proxy, driver: str, handler: Any = insert_and_commit, **options: Any) -> Iterator[Send]:
    with engine_of(wire, driver) as engine:
        yield send_to(flask_app(handler, bind=engine, **options))


def fastapi_application(
    wire: proxy.Proxy | None, driver: str, handler: Any = insert_and_commit, *, block: bool = False, **options: Any
) -> tuple[FastAPI, AsyncEngine]:
    engine = create_async_engine(url(wire, driver))

    async def get_session() -> AsyncIterator[AsyncSession]:
        async with AsyncSession(engine) as session:
            if block:
                async with session.begin():
                    yield session
            else:
                yield session

    async def endpoint(session: S) -> Response:
        await session.run_sync(insert if block else handler)
        return Response(BODY, 201)

    return application(endpoint, get_session, mode="transaction", **options), engine


@contextmanager
def fastapi(wire: proxy.Proxy, driver: str, **options: Any) -> Iterator[Send]:
    app, engine = fastapi_application(wire, driver, **options)
    with TestClient(app, raise_server_exceptions=False) as client:
        yield lambda headers: client.post("/", headers=headers)
        client.portal.call(engine.dispose)


@contextmanager
def django(
    wire: proxy.Proxy, driver: str, handler: Any = None, *, atomic: bool = False, **options: Any
) -> Iterator[Send]:
    assert connection.Database.__name__ == driver

    @idempotent(scope=lambda _: "ada", mode="transaction", **options)
    def view(_request: object) -> HttpResponse:
        handler() if handler else django_support.add(new_key()["Idempotency-Key"])
        return HttpResponse(BODY, status=201)

    with pytest.MonkeyPatch.context() as patch:
        for name, value in {"HOST": "127.0.0.1", "PORT": wire.port, "ATOMIC_REQUESTS": atomic}.items():
            patch.setitem(connection.settings_dict, name, value)
        connection.close()
        try:
            yield django_support.sender(view)
        finally:
            connection.close()


def outline(round_trips: list[list[str]]) -> str:
    """Names each statement by its function or first word, and joins those of one round trip with "+"."""

    def name(statement: str) -> str:
        return (re.search(r"(\w+)_request\(", statement) or re.match(r"(\w+)", statement))[1]

    commands = (
        [command for text in statements for command in re.split("; (?=[A-Z]{4})", text)] for statements in round_trips
    )
    return " ".join("+".join(map(name, each)) or "prepare" for each in commands)
