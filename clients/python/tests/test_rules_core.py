"""The rules of transaction mode in once and consume."""

import asyncio
import contextvars
from contextlib import closing, suppress

import asyncpg
import pg_idempotency as package
import psycopg2
import pytest
from comparison import rows
from pg_idempotency import aio
from psycopg2 import extras
from sqlalchemy.util import greenlet_spawn
from test_core import Subject, subject  # noqa: F401

# ruff: noqa: F811


def call(subject, function, callback):
    return subject.once(callback) if function == "once" else subject.call("consume", "m", None, callback)


def test_statements_after_a_serialization_failure(subject):
    def callback(_):
        subject.execute("SAVEPOINT try")
        with pytest.raises(Exception, match="serialization_failure"):
            subject.execute("DO $$ BEGIN RAISE serialization_failure; END $$")
        subject.execute("ROLLBACK TO try")
        subject.write()

    with pytest.raises(package.UnavailableError):
        subject.once(callback)


@pytest.mark.parametrize("function", ["once", "consume"])
def test_task_that_outlives_a_failed_callback(subject, function):
    contexts = []

    def callback(_):
        contexts.append(contextvars.copy_context())
        raise LookupError

    def late_write():
        if "async" not in subject.kind:
            return contexts[0].run(subject.write)
        subject.runner.run(greenlet_spawn(subject.write), context=contexts[0])

    with pytest.raises(LookupError):
        call(subject, function, callback)
    if subject.kind != "django":  # Another thread has its own connection.
        with pytest.raises(package.ConfigurationError, match="rolled back"):
            late_write()
    if "sqlalchemy" in subject.kind:
        subject.wait(subject.connection.rollback())
    call(subject, function, subject.write)
    assert subject.count() == 1


@pytest.mark.parametrize("subject", ["async psycopg", "asyncpg"], indirect=True)
def test_bulk_write_after_a_failed_callback_is_rejected(subject: Subject) -> None:
    connection, contexts, orders = subject.connection, [], [(subject.scope, "lamp")]

    def callback(_: object) -> None:
        contexts.append(contextvars.copy_context())
        raise LookupError

    with pytest.raises(LookupError):
        subject.once(callback)
    if subject.kind == "asyncpg":
        write = connection.copy_records_to_table("orders", records=orders, columns=["customer", "item"])
    else:
        write = connection.cursor().executemany("INSERT INTO orders VALUES (DEFAULT, %s, %s)", orders)
    with pytest.raises(package.ConfigurationError, match="rolled back"):
        subject.runner.run(write, context=contexts[0])
    assert subject.count() == 0


def test_connection_of_an_asyncpg_pool(database):
    async def callback(connection):
        with suppress(package.ConfigurationError):
            await connection.execute("ROLLBACK")
        await connection.fetch("INSERT INTO entry (item) VALUES ('a')")

    async def main():
        async with asyncpg.create_pool(user="shop", min_size=1) as pool, pool.acquire() as connection:
            with pytest.raises(package.ConfigurationError, match="rolled back"):
                await aio.consume(connection, "rules", "pool", None, callback)

    database.execute("DELETE FROM entry")
    asyncio.run(main())
    assert rows(database) == []


@pytest.mark.parametrize("factory", [extras.RealDictConnection, extras.DictConnection])
def test_callback_keeps_the_rows_of_a_psycopg2_connection_class(database, factory):
    def callback(connection):
        with connection.cursor() as cursor:
            cursor.execute("SELECT 1 AS one")
            return cursor.fetchone()["one"]

    with closing(psycopg2.connect(user="shop", connection_factory=factory)) as connection:
        assert package.once(connection, "rules", "work:v1", factory.__name__, {}, callback).response == 1
