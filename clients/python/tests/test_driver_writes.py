"""A write that bypasses the ORM is kept or reported, like any other."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from io import StringIO
from uuid import uuid4

import psycopg
import psycopg2
import pytest
from adapter_support import only
from callback_places import Delivery
from comparison import add, new_key, reason, rows
from django.db import IntegrityError, connection
from pg_idempotency import ConfigurationError, aio, consume
from pg_idempotency._core.guard.driver import observe
from pg_idempotency._core.guard.rules import Guard
from rules_support import flask_app, send_to
from sqlalchemy import NullPool, create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.util import await_only
from test_core import subject  # noqa: F401
from test_session_locks import on_raw_cursor
from werkzeug.exceptions import Forbidden

# ruff: noqa: F811
COPY = "COPY entry (item) FROM STDIN"


def driver_of(writer):
    return writer.session.connection().connection.driver_connection if writer.session else connection.connection


def copy(cursor, item):
    with cursor.copy(COPY) as stream:
        stream.write_row([item])


async def copy_async(cursor, item):
    async with cursor.copy(COPY) as stream:
        await stream.write_row([item])


WRITES = {
    "django": lambda raw: copy(psycopg.Cursor(raw), "log"),
    "rest_framework": lambda raw: raw.execute("INSERT INTO entry (item) VALUES ('log')"),
    "ninja": lambda _: connection.cursor().callproc("add_entry", ["log"]),
    "flask": lambda raw: copy(psycopg.ClientCursor(raw), "log"),
    "fastapi_on_connection": lambda raw: copy(raw.cursor(), "log"),
    "fastapi_asyncpg": lambda raw: await_only(raw.copy_records_to_table("entry", records=[["log"]], columns=["item"])),
    "fastapi_async_psycopg": lambda raw: await_only(copy_async(raw.cursor(), "log")),
}


@pytest.mark.parametrize(("adapter", "write"), WRITES.items(), indirect=["adapter"], ids=list(WRITES))
def test_error_handler_writes_on_a_connection_that_the_handler_obtained(adapter, database, write):
    obtained = []

    def handler(writer):
        obtained.append(driver_of(writer))
        writer.add("a")
        raise writer.forbidden

    def on_error(writer):
        write(obtained[0])
        if writer.session:
            writer.session.commit()
        return 502

    assert adapter(handler, on_error)(new_key()).status_code == 502
    assert "log" in rows(database)


@pytest.mark.parametrize(
    "write",
    [
        lambda cursor: cursor.callproc("add_entry", ["log"]),
        lambda cursor: cursor.copy_expert(COPY, StringIO("log")),
        lambda cursor: cursor.copy_from(StringIO("log"), "entry", columns=["item"]),
    ],
    ids=["callproc", "copy_expert", "copy_from"],
)
def test_error_handler_writes_with_psycopg2(database, write):
    obtained = []

    def handler(session):
        obtained.append(session.connection().connection)
        add(session)
        session.commit()
        raise Forbidden

    def on_error(_):
        write(obtained[0].cursor())
        app.session.commit()
        return "", 502

    database.execute("DELETE FROM entry")
    app = flask_app(handler, bind=create_engine("postgresql+psycopg2://shop@", poolclass=NullPool))
    app.register_error_handler(Forbidden, on_error)
    assert send_to(app)(new_key()).status_code == 502
    assert "log" in rows(database)


@only(["flask"])
def test_success_keeps_a_copy_without_a_commit(adapter, database):
    send = adapter(lambda writer: copy(driver_of(writer).cursor(), "a") or 201, required=True)
    assert (send(new_key()).status_code, rows(database)) == (201, ["a"])


@only(["django"])
def test_copy_on_a_cursor_of_the_driver_before_a_failed_statement(adapter, database):
    def handler(writer):
        copy(psycopg.Cursor(driver_of(writer)), "a")
        with suppress(IntegrityError):
            writer.add("a")
        return 403

    assert adapter(handler)(new_key()).status_code == 403
    assert rows(database) == ["a"]


def ending(sql):
    """Returns a service that writes before and after a statement on a raw cursor."""

    def service(subject):
        subject.write()
        on_raw_cursor(subject)(sql)
        subject.write()

    return service


@pytest.mark.parametrize(
    ("subject", "sql"),
    [("django", "COMMIT"), ("sqlalchemy session", "ROLLBACK AND CHAIN"), ("async sqlalchemy session", "COMMIT")],
    indirect=["subject"],
)
def test_raw_cursor_cannot_end_the_transaction_of_a_callback(subject, sql):
    with pytest.raises(ConfigurationError, match="committed or rolled back"):
        Delivery(subject).consume(ending(sql))
    assert subject.count() == 0


@pytest.mark.parametrize("subject", ["django", "sqlalchemy session"], indirect=True)
def test_raw_cursor_can_commit_in_record(subject):
    Delivery(subject).record(ending("COMMIT"))
    assert subject.count() == 2


@pytest.mark.parametrize("subject", ["django"], indirect=True)
def test_driver_cannot_commit_half_of_a_message(subject):
    def service(subject):
        subject.write()
        connection.connection.commit()

    with pytest.raises(ConfigurationError, match="committed or rolled back"):
        Delivery(subject).consume(service)
    assert subject.count() == 0


@pytest.mark.parametrize("subject", ["sqlalchemy"], indirect=True)
def test_write_after_a_rollback_of_the_driver_does_not_commit(subject):
    def service(subject):
        raw = subject.connection.connection.driver_connection
        raw.rollback()
        raw.execute("SELECT 1")
        subject.write()

    with pytest.raises(ConfigurationError, match="committed or rolled back"):
        Delivery(subject).consume(service)
    assert subject.count() == 0


def test_psycopg2_cannot_commit_half_of_a_message(database):
    def callback(orm):
        orm.connection.driver_connection.commit()

    message = uuid4().hex
    with create_engine("postgresql+psycopg2://shop@", poolclass=NullPool).connect() as orm:
        with pytest.raises(psycopg2.DataError, match="must not commit"):
            consume(orm, "mail", message, {}, callback)
        assert consume(orm, "mail", message, {}, lambda _: None)


def test_asyncpg_cannot_commit_with_the_text_that_the_orm_uses(database):
    async def callback(orm):
        await (await orm.get_raw_connection()).driver_connection.execute("COMMIT;")

    async def deliver(fn):
        async with create_async_engine("postgresql+asyncpg://shop@", poolclass=NullPool).connect() as orm:
            return await aio.consume(orm, "mail", message, {}, fn)

    message = uuid4().hex
    with pytest.raises(ConfigurationError, match="committed or rolled back"):
        asyncio.run(deliver(callback))
    assert asyncio.run(deliver(lambda _: asyncio.sleep(0)))


def test_next_user_of_a_connection_that_a_callback_has_closed_can_commit(database):
    def write():
        with pooled.begin() as other:
            other.exec_driver_sql("INSERT INTO entry (item) VALUES ('other')")

    def callback(orm):
        orm.close()
        with ThreadPoolExecutor() as threads:
            threads.submit(write)

    database.execute("DELETE FROM entry")
    pooled = create_engine("postgresql+psycopg://shop@")
    with pytest.raises(ConfigurationError, match="committed or rolled back"):
        consume(pooled.connect(), "mail", uuid4().hex, {}, callback)
    pooled.dispose()
    assert rows(database) == ["other"]


@only(["django", "flask"])
def test_raw_cursor_cannot_end_the_transaction_of_a_route(adapter, database):
    def handler(writer):
        writer.add("a")
        driver_of(writer).execute("ROLLBACK AND CHAIN")
        driver_of(writer).execute("INSERT INTO entry (item) VALUES ('b')")
        driver_of(writer).execute("COMMIT")
        return 201

    assert reason(adapter(handler)(new_key())) == (500, "configuration")
    assert not rows(database)


def test_fetchmany_of_psycopg2_is_no_possible_write(database):
    with closing(psycopg2.connect(user="shop")) as connection, ExitStack() as exit_stack:
        connection.cursor().execute("SELECT 1")
        (guard := Guard()).watch(connection)
        observe(guard, exit_stack)
        (cursor := connection.cursor()).execute("SELECT 1")
        guard.before_write = lambda: pytest.fail("taken for a write")
        assert cursor.fetchmany(100) == [(1,)]
