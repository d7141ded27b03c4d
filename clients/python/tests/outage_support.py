"""Connections through a proxy that imitates a restart or a switchover of the database."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import django.db
import pytest
import sqlalchemy
from proxy import Proxy
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session
from test_core import Subject

WAITING = "waiting for the database"
POOL_SIZE = 4
DJANGO = ["django", "django pool", "django checked pool"]
ORMS = [
    *DJANGO,
    "sqlalchemy connection psycopg",
    "sqlalchemy session psycopg",
    "sqlalchemy session psycopg2",
    "sqlalchemy checked session psycopg",
    "async sqlalchemy connection asyncpg",
    "async sqlalchemy session psycopg",
    "async sqlalchemy session asyncpg",
    "async sqlalchemy checked scoped session asyncpg",
]


class Outage(logging.Handler):
    """Calls `on_wait` when the package logs that it waits, so that no test depends on the length of an outage."""

    def __init__(self, wire: Proxy) -> None:
        super().__init__()
        self.wire = wire
        self.on_wait: Callable[[], object] = self.end

    def begin(self) -> None:
        self.wire.is_down = True
        self.wire.disconnect()

    def begin_read_only(self) -> None:
        self.wire.is_read_only = True
        self.wire.disconnect()

    def end(self) -> None:
        self.wire.is_down = self.wire.is_read_only = False

    def emit(self, record: logging.LogRecord) -> None:
        if WAITING in record.getMessage():
            self.on_wait()


@pytest.fixture
def outage(wire: Proxy, monkeypatch: pytest.MonkeyPatch) -> Iterator[Outage]:
    """Every connection that is opened during the test goes through the proxy."""
    monkeypatch.setenv("PGHOST", "127.0.0.1")
    monkeypatch.setenv("PGPORT", str(wire.port))
    monkeypatch.setitem(django.db.connection.settings_dict, "PORT", wire.port)  # A route has a pool for each address.
    django.db.connection.close()
    logging.getLogger("pg_idempotency").addHandler(outage := Outage(wire))
    yield outage
    logging.getLogger("pg_idempotency").removeHandler(outage)
    django.db.connection.close()
    wire.disconnect()


@pytest.fixture(params=ORMS)
def worker(request: Any, database: Any, outage: Outage, monkeypatch: pytest.MonkeyPatch) -> Iterator[Subject]:
    """A subject whose pool is full of idle connections."""
    kind = request.param
    with asyncio.Runner() as runner, ExitStack() as cleanup:
        worker = Subject("django" if kind in ORMS or "pool" in kind else kind, database, runner)
        if "pool" in kind:
            _use_django_pool(kind, monkeypatch, cleanup)
        elif "sqlalchemy" in kind:
            worker.kind, worker.connection = kind, _connect_sqlalchemy(worker, kind, cleanup)
        yield worker
        worker.wait(worker.connection.close())


def _use_django_pool(kind: str, monkeypatch: pytest.MonkeyPatch, cleanup: ExitStack) -> None:
    if django.VERSION < (5, 1):
        pytest.skip("Django 5.1 has added the pool")
    connection = django.db.connection
    if "returning" in kind and not hasattr(pytest.importorskip("psycopg_pool").ConnectionPool, "drain"):
        pytest.skip("psycopg_pool 3.3 has added close_returns")
    pool = {"min_size": POOL_SIZE} | ({"close_returns": True} if "returning" in kind else {})
    monkeypatch.setitem(connection.settings_dict, "OPTIONS", {"pool": pool})
    monkeypatch.setitem(connection.settings_dict, "CONN_HEALTH_CHECKS", "checked" in kind)
    cleanup.callback(connection.close_pool)
    connection.pool.open(wait=True)


def _connect_sqlalchemy(worker: Subject, kind: str, cleanup: ExitStack) -> Any:
    is_async = "async" in kind
    create = create_async_engine if is_async else sqlalchemy.create_engine
    options = {"pool_size": POOL_SIZE, "pool_pre_ping": "checked" in kind}
    engine = create(f"postgresql+{kind.split()[-1]}://shop@", **options)
    cleanup.callback(lambda: worker.wait(engine.dispose()))

    def connect() -> Any:
        return worker.wait(engine.connect().start()) if is_async else engine.connect()

    for connection in [connect() for _ in range(POOL_SIZE)]:
        worker.wait(connection.close())
    if "scoped" in kind:
        return async_scoped_session(async_sessionmaker(engine), asyncio.current_task)
    return (AsyncSession if is_async else Session)(engine) if "session" in kind else connect()
