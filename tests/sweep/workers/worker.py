"""The Python package's workers for sweep.py."""

import asyncio
import json
import logging
import os
import sys
import threading
from contextlib import AsyncExitStack, ExitStack
from types import SimpleNamespace

from pg_idempotency import NotPerformedError, Outcome, Result, aio, attempt


def report(step):
    os.write(1, f"{step}\n".encode())
    sys.stdin.readline()


def provider(order):
    report("provider")
    if order.job == "does-nothing":
        raise NotPerformedError
    return Result(7, 422, refused=True) if order.job == "refuses" else 7


def start(order, function, connection, fn, execute):
    def record(*_):
        report("record")
        return execute(order.record)

    report("ready")
    options = {"record": record if order.job == "records" else None, "lease": order.lease}
    return function(connection, "sweep", "send:v1", order.key, {}, fn, **options)


def filled_engine(order, cleanup):
    from sqlalchemy import create_engine

    engine = create_engine(f"postgresql+psycopg://?host={order.host}", use_native_hstore=False)
    cleanup.callback(engine.dispose)
    for connection in [engine.connect() for _ in range(order.connections)]:
        connection.close()
    return engine


def with_sqlalchemy(order, cleanup):
    from sqlalchemy import orm, text

    session = orm.Session(filled_engine(order, cleanup))
    return start(order, attempt, session, lambda _: provider(order), lambda sql: session.execute(text(sql)))


async def with_async_sqlalchemy(order):
    from sqlalchemy import text
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    async def fn(_):
        return await asyncio.to_thread(provider, order)

    session = AsyncSession(engine := create_async_engine(f"postgresql+asyncpg://?host={order.host}"))
    async with AsyncExitStack() as cleanup:
        cleanup.push_async_callback(engine.dispose)
        for connection in [await engine.connect() for _ in range(order.connections)]:
            await connection.close()
        return await start(order, aio.attempt, session, fn, lambda sql: session.execute(text(sql)))


def with_django(order, cleanup, *, has_pool=False):
    from django.conf import settings
    from django.db import connection

    if not settings.configured:
        settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql"}})
    options = (
        {"pool": {"min_size": order.connections, "max_size": 2, "timeout": order.pool_timeout}} if has_pool else {}
    )
    connection.settings_dict.update(NAME=os.environ["PGDATABASE"], HOST=order.host, OPTIONS=options)
    cleanup.callback(connection.close_pool)
    cleanup.callback(connection.close)
    if has_pool:
        connection.pool.open(wait=True)
    if order.connections:
        connection.ensure_connection()
    return start(order, attempt, connection, lambda _: provider(order), lambda sql: connection.cursor().execute(sql))


def with_flask(order, cleanup):
    from flask import Flask
    from pg_idempotency.flask import Idempotency, current_attempt
    from sqlalchemy import orm

    app, engine = Flask(__name__), filled_engine(order, cleanup)
    (protect := Idempotency(session=lambda: orm.Session(engine), scope=lambda: "sweep")).init_app(app)

    @app.post("/")
    @protect(mode="attempt", operation="send:v1", lease=order.lease)
    def send():
        report("provider")
        if order.job == "does-nothing":
            current_attempt().not_performed()
        return "7", 422 if order.job == "refuses" else 200

    report("ready")
    response = app.test_client().post("/", headers={"Idempotency-Key": order.key}, buffered=True)
    for thread in set(threading.enumerate()) - {threading.current_thread()}:
        thread.join()
    return response.status_code


WORKERS = {
    "sqlalchemy": with_sqlalchemy,
    "sqlalchemy-async": lambda order, _: asyncio.run(with_async_sqlalchemy(order)),
    "django": with_django,
    "django-pool": lambda *arguments: with_django(*arguments, has_pool=True),
    "flask-route": with_flask,
}
logging.basicConfig()
while line := sys.stdin.readline():
    with ExitStack() as cleanup:
        try:
            result = WORKERS[sys.argv[1]](SimpleNamespace(**json.loads(line)), cleanup)
        except Exception as error:
            logging.error("%r", error)
            result = type(error).__name__
        if isinstance(result, Outcome):
            result = result.state + " replayed" * result.replayed
        os.write(1, f"done {result}\n".encode())
