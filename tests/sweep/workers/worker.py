"""The Python package's worker, for protocol.py."""

import asyncio
import json
import logging
import os
import sys
import threading
from contextlib import AsyncExitStack, ExitStack
from types import SimpleNamespace

from connections import ASYNCHRONOUS, SYNCHRONOUS, engine
from flask import Flask
from pg_idempotency import NotPerformedError, Outcome, Result, aio, attempt
from pg_idempotency.flask import Idempotency, current_attempt
from sqlalchemy import orm, text


def report(step):
    os.write(1, f"{step}\n".encode())
    sys.stdin.readline()


def provider(order):
    report("provider")
    if order.job == "does-nothing":
        raise NotPerformedError
    return Result(7, 422, refused=True) if order.job == "refuses" else 7


def execute(connection, sql):
    if type(connection).__module__.startswith("sqlalchemy") or isinstance(connection, orm.Session):
        return connection.execute(text(sql))
    return (connection if hasattr(connection, "execute") else connection.cursor()).execute(sql)


def start(order, function, connection, fn, record):
    report("ready")
    options = {"record": record if order.job == "records" else None, "lease": order.lease}
    return function(connection, "sweep", "send:v1", order.key, {}, fn, **options)


def run(order, cleanup):
    def record(connection, _):
        report("record")
        for sql in order.record:
            execute(connection, sql)

    return start(order, attempt, SYNCHRONOUS[order.set_up](order, cleanup), lambda _: provider(order), record)


async def run_async(order):
    async def fn(_):
        return await asyncio.to_thread(provider, order)

    async def record(connection, _):
        report("record")
        for sql in order.record:
            await execute(connection, sql)

    async with AsyncExitStack() as cleanup:
        return await start(order, aio.attempt, await ASYNCHRONOUS[order.set_up](order, cleanup), fn, record)


def run_route(order, cleanup):
    app, session = Flask(__name__), orm.scoped_session(orm.sessionmaker(bind := engine(order, cleanup)))
    cleanup.callback(session.remove)
    (protect := Idempotency(session=session, scope=lambda: "sweep")).init_app(app)
    options = {
        "flask-route": {"mode": "attempt", "lease": order.lease},
        "flask-attempt-pool-route": {"mode": "attempt", "lease": order.lease, "attempt_pool": bind},
        "flask-transaction-route": {"mode": "transaction"},
    }

    @app.post("/")
    @protect(operation="send:v1", **options[order.set_up])
    def send():
        report("provider")
        if order.job == "does-nothing":
            current_attempt().not_performed()
        if order.job == "records":
            session.execute(text(*order.record))
            session.commit()
        return "7", 422 if order.job == "refuses" else 200

    report("ready")
    response = app.test_client().post("/", headers={"Idempotency-Key": order.key}, buffered=True)
    for thread in threading.enumerate():
        if thread.name == "pg-idempotency-lease":
            thread.join()
    return response.status_code


logging.basicConfig()
while line := sys.stdin.readline():
    order = SimpleNamespace(**json.loads(line))
    with ExitStack() as cleanup:
        try:
            if order.set_up in ASYNCHRONOUS:
                result = asyncio.run(run_async(order))
            else:
                result = (run if order.set_up in SYNCHRONOUS else run_route)(order, cleanup)
        except Exception as error:
            if not isinstance(error, NotPerformedError):
                logging.error("%r", error)
            result = type(error).__name__
        if isinstance(result, Outcome):
            result = result.state + " replayed" * result.replayed
        os.write(1, f"done {result}\n".encode())
