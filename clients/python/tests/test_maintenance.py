"""Installation through Alembic, retention and the helper for tests."""

import asyncio
from datetime import timedelta
from io import StringIO

import asyncpg
import pg_idempotency as package
import pytest
import sqlalchemy
from alembic.migration import MigrationContext
from alembic.operations import Operations
from pg_idempotency import aio
from pg_idempotency.testing import reset
from psycopg.sql import SQL, Identifier

SCHEMA = 'Off\'line "%s" :a \\'


def offline_script(dialect):
    options = {"as_sql": True, "output_buffer": (output := StringIO())}
    context = MigrationContext.configure(dialect_name=dialect, dialect_opts={"paramstyle": "named"}, opts=options)
    connection = Operations(context).get_bind()
    package.install(connection, schema=SCHEMA)
    package.set_retention(connection, "work:v1", timedelta(days=7), schema=SCHEMA)
    return output.getvalue()


def test_offline_migration_and_reset(database):
    database.execute(offline_script("postgresql"))
    contract = SQL("SELECT retention FROM {}.operation_contract WHERE operation = 'work:v1'").format(Identifier(SCHEMA))
    assert database.execute(contract).fetchone() == (timedelta(days=7),)
    for _ in range(2):
        assert not package.once(database, "s", "work:v1", "k", {}, id, schema=SCHEMA).replayed
        assert not package.attempt(database, "s", "call:v1", "k", {}, id, schema=SCHEMA).replayed
        assert package.consume(database, "s", "m", None, id, schema=SCHEMA)
        reset(database, schema=SCHEMA)


def test_reset_of_the_installed_edition(database):
    for _ in range(2):
        assert not package.attempt(database, "reset", "call:v1", "k", {}, id).replayed
        reset(database)


def test_other_databases_are_left_alone():
    assert offline_script("sqlite") == ""
    with sqlalchemy.create_engine("sqlite://").connect() as connection:
        package.install(connection)
        package.set_retention(connection, "http:v1", timedelta(days=1))
        reset(connection)
        assert sqlalchemy.inspect(connection).get_table_names() == []


@pytest.mark.parametrize(
    "call",
    [
        lambda connection: package.once(connection, "s", "work:v1", "k", {}, pytest.fail),
        lambda connection: package.attempt(connection, "s", "call:v1", "k", {}, pytest.fail),
        lambda connection: package.consume(connection, "s", "m", None, pytest.fail),
        package.purge,
    ],
)
def test_core_functions_reject_other_databases(call):
    with sqlalchemy.create_engine("sqlite://").connect() as connection:
        with pytest.raises(package.ConfigurationError, match="needs PostgreSQL"):
            call(connection)


def test_derived_dialect_is_postgresql(database):
    engine = sqlalchemy.create_engine("postgresql+psycopg://shop@", poolclass=sqlalchemy.NullPool)
    with engine.connect() as connection:
        connection.dialect.name = "derived"
        package.install(connection, schema="derived")
        assert package.once(connection, "s", "work:v1", "k", {}, lambda _: 1, schema="derived").response == 1


def test_retention_and_purge(database):
    async def purge(retention, **options):
        connection = await asyncpg.connect()
        try:
            await aio.set_retention(connection, "old:v1", retention)
            return await aio.purge(connection, batch_size=2, **options)
        finally:
            await connection.close()

    for key in "abcde":
        package.once(database, "s", "old:v1", key, {}, id)
    database.execute("UPDATE idempotency.idempotency_record SET completed_at = '2001-01-01' WHERE operation = 'old:v1'")
    assert asyncio.run(purge(None)) == 0
    assert [asyncio.run(purge(timedelta(days=1), time_limit=limit)) for limit in (0, None)] == [2, 3]
    with pytest.raises(TypeError, match="timedelta"):
        package.set_retention(database, "old:v1", 7)
