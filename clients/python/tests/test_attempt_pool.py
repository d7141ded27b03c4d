"""The connections of attempt mode."""

import os
import uuid
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import pytest
from attempt_support import until
from django.conf import settings
from django.db import connection
from fastapi.testclient import TestClient
from pg_idempotency._attempt import pool
from pg_idempotency.testing import reset
from sqlalchemy import NullPool, create_engine, event
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session


@pytest.fixture
def name():
    """The application_name of the test's connections."""
    return uuid.uuid4().hex


@pytest.fixture
def backends(database, name):
    query = "SELECT pid FROM pg_stat_activity WHERE application_name = %s"
    return lambda: {pid for (pid,) in database.execute(query, [name])}


@pytest.fixture
def engine(name):
    arguments = {"user": "shop", "application_name": name}
    engine = create_engine("postgresql+psycopg://", connect_args=arguments, pool_size=1, max_overflow=0)
    yield engine
    engine.dispose()


@pytest.mark.parametrize("framework", ["flask", "fastapi"])
def test_exhausted_pool_of_the_application(case, framework, engine, backends):
    send = case.serve(framework, engine=engine)
    with engine.connect(), ThreadPoolExecutor(12) as clients:
        assert {response.status for response in clients.map(send, map(str, range(12)))} == {201}
        assert 1 < len(backends()) <= 1 + pool.SIZE
    engine.dispose()
    until(lambda: not backends())


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_creator_and_connect_hook(case, driver, name, backends):
    module = __import__(driver)
    engine = create_engine(f"postgresql+{driver}://", creator=lambda: module.connect(user="shop"))
    event.listen(engine, "connect", lambda raw, _: raw.cursor().execute(f"SET application_name = '{name}'"))
    send = case.serve("flask", engine=engine)
    assert ([send().replayed for _ in range(2)], len(backends())) == ([False, True], 1)
    engine.dispose()


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
def test_asynchronous_engine(case, driver, name, backends, database):
    named = {"application_name": name}
    arguments = {"user": "shop"} | ({"server_settings": named} if driver == "asyncpg" else named)
    engine = create_async_engine(f"postgresql+{driver}://", connect_args=arguments)
    send = case.serve("fastapi", session=lambda: engine)
    assert [send().replayed for _ in range(2)] == [False, True]  # Each request has an event loop of its own.
    until(lambda: not backends())
    with TestClient(case.app) as client:
        for key in "abc":
            assert client.post("/", headers={"Idempotency-Key": key}).status_code == 201
            (pid,) = backends()
            if key == "b":
                database.execute("SELECT pg_terminate_backend(%s, 60000)", [pid])
        client.portal.call(engine.dispose)
        until(lambda: not backends())


@pytest.mark.parametrize("framework", ["flask", "fastapi", "django", "asyncpg"])
def test_attempt_pool(case, framework, engine):
    given, checkouts = engine, []
    if framework == "asyncpg":
        framework, given = "fastapi", create_async_engine("postgresql+asyncpg://shop@", poolclass=NullPool)
    event.listen(getattr(given, "sync_engine", given), "checkout", lambda *_: checkouts.append(1))
    send = case.serve(framework, attempt_pool=given)
    assert ([send().replayed for _ in range(2)], len(checkouts)) == ([False, True], 3)


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg2"])
@pytest.mark.parametrize("options", [{}, {"poolclass": NullPool}], ids=["own pool", "NullPool"])
def test_trial_completion_is_rolled_back(case, driver, options):
    create = create_async_engine if driver == "asyncpg" else create_engine
    engine = create(f"postgresql+{driver}://shop@", **options)
    case.respond, send = lambda _: (402, {}, b""), case.serve("fastapi", session=lambda: engine, store_body=False)
    assert (send().status, send().problem) == (402, (410, "gone"))


def test_no_prepared_statements(case):
    opened = []
    engine = create_engine("postgresql+psycopg://shop@")
    event.listen(engine, "connect", lambda raw, _: opened.append(raw))
    send = case.serve("flask", engine=engine)
    assert [send().status for _ in range(8)] == [201] * 8
    assert [raw.execute("SELECT FROM pg_prepared_statements").rowcount for raw in opened] == [0]
    engine.dispose()


def test_no_prepared_statements_of_asyncpg_behind_a_pooler(case, monkeypatch):
    async def prepared():
        return await opened[0].fetchval("SELECT count(*) FROM pg_prepared_statements WHERE statement ~ '_attempt[(]'")

    monkeypatch.setattr(asyncpg.Connection, "get_server_pid", lambda _: 0)
    engine, opened = create_async_engine("postgresql+asyncpg://shop@"), []
    event.listen(engine.sync_engine, "connect", lambda raw, _: opened.append(raw.driver_connection))
    case.serve("fastapi", session=lambda: engine)
    with TestClient(case.app) as client:
        assert client.post("/", headers={"Idempotency-Key": "k"}).status_code == 201
        assert (case.find(), client.portal.call(prepared)) == ("completed", 0)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_fork(case, engine, backends):
    send = case.serve("flask", engine=engine)
    send()
    (inherited,) = backends()
    activity = "SELECT query_start FROM pg_stat_activity WHERE pid = %s"
    before = case.database.execute(activity, [inherited]).fetchone()
    if not (child := os.fork()):
        try:
            status = send("child").status
            engine.dispose(close=False)
            os._exit(int(status != 201))
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert case.database.execute(activity, [inherited]).fetchone() == before
    assert send("child").replayed and inherited in backends()


@pytest.mark.parametrize("is_test_database", [False, True])
def test_django_settings(case, name, backends, monkeypatch, is_test_database):
    database = settings.DATABASES["default"]
    options = {"application_name": name, "assume_role": "shop_reader", "pool": True}
    monkeypatch.setitem(database, "OPTIONS", options)
    monkeypatch.setitem(database["TEST"], "NAME", database["NAME"] if is_test_database else None)
    monkeypatch.setattr(pool, "_pools", type(pool._pools)())
    monkeypatch.setattr(type(connection.copy()), "close", lambda _: None)  # It would create the application's pool.
    assert case.serve("django")().status == 201
    until(lambda: len(backends()) == (not is_test_database))


@pytest.mark.skipif(os.environ.get("EDITION") != "extension", reason="the SQL edition has no grants per scope")
def test_scope_setting_reaches_the_statements(case, database, name):
    role = f"tenant_{name}"
    database.execute(f"CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA idempotency TO {role}")
    try:
        database.execute(f"SELECT idempotency.grant_idempotency('{role}', 'use', scope_setting => 'app.tenant')")
        engine = create_engine(f"postgresql+psycopg://{role}@", poolclass=NullPool)
        assert case.serve("flask", engine=engine)().problem == (403, "scope")
        send = case.serve("flask", engine=engine, scope_setting="app.tenant")
        assert [send().replayed for _ in range(2)] == [False, True]
        case.respond = lambda _: (502, {}, b"")
        send = case.serve("flask", engine=engine, scope_setting="app.tenant", operation="mail:v1")
        assert (send().status, send().problem) == (502, (500, "outcome_unknown"))
    finally:
        database.execute(f"SELECT idempotency.revoke_idempotency('{role}'); DROP OWNED BY {role}; DROP ROLE {role}")


@pytest.mark.parametrize("required", [False, True])
def test_other_database(case, framework, required):
    options = {"using": "sqlite"} if framework == "django" else {"engine": create_engine("sqlite://")}
    send = case.serve(framework, require_postgresql=required, **options)
    assert ([send().status for _ in range(2)], case.runs) == (([500] * 2, []) if required else ([201] * 2, [None] * 2))


def test_reset_inside_a_transaction(case):
    send = case.serve("flask")
    send()
    with Session(create_engine("postgresql+psycopg://", poolclass=NullPool)) as session, session.begin():
        for _ in range(2):
            reset(session)
            assert (send().status, send().replayed) == (201, True)
    assert len(case.runs) == 3
