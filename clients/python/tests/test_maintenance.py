"""Installation through Alembic, contracts, retention and the helper for tests."""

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
from psycopg.sql import SQL, Identifier, Literal
from sqlalchemy.ext.asyncio import AsyncSession

SCHEMA = 'Off\'line "%s" :a \\'


def offline_script(dialect):
    options = {"as_sql": True, "output_buffer": (output := StringIO())}
    context = MigrationContext.configure(dialect_name=dialect, dialect_opts={"paramstyle": "named"}, opts=options)
    connection = Operations(context).get_bind()
    package.install(connection, schema=SCHEMA)
    package.set_retention(connection, "work:v1", timedelta(days=7), schema=SCHEMA)
    package.configure_operation(connection, "app:v1", retention=timedelta(days=2), reconcile=False, schema=SCHEMA)
    return output.getvalue()


def test_offline_migration_and_reset(database):
    database.execute(offline_script("postgresql"))
    query = SQL("SELECT retention, {0}.needs_reconciliation(operation) FROM {0}.operation_contract WHERE operation = ")
    contracts = [database.execute(query.format(Identifier(SCHEMA)) + Literal(name)) for name in ("work:v1", "app:v1")]
    assert [each.fetchone() for each in contracts] == [(timedelta(days=7), True), (timedelta(days=2), False)]
    for _ in range(2):
        assert not package.once(database, "s", "work:v1", "k", {}, id, schema=SCHEMA).replayed
        assert not package.attempt(database, "s", "call:v1", "k", {}, id, schema=SCHEMA).replayed
        assert package.consume(database, "s", "m", None, id, schema=SCHEMA)
        reset(database, schema=SCHEMA)


def test_reset_of_the_installed_edition(database):
    for _ in range(2):
        assert not package.attempt(database, "reset", "call:v1", "k", {}, id).replayed
        reset(database)


def test_reset_of_an_asynchronous_session_advises_run_sync():
    with pytest.raises(TypeError, match=r"not AsyncSession; .*run_sync\(reset\)"):
        reset(AsyncSession())


def test_other_databases_are_left_alone():
    assert offline_script("sqlite") == ""
    with sqlalchemy.create_engine("sqlite://").connect() as connection:
        package.install(connection)
        package.set_retention(connection, "http:v1", timedelta(days=1))
        package.configure_operation(connection, "app:v1", reconcile=False)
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
    assert asyncio.run(purge(timedelta(days=1))) == 5
    with pytest.raises(TypeError, match="timedelta"):
        package.set_retention(database, "old:v1", 7)


@pytest.mark.parametrize("kind", ["sync", "aio"])
def test_configure_operation(database, kind):
    async def configure_with_asyncpg(**settings):
        connection = await asyncpg.connect()
        try:
            await aio.configure_operation(connection, operation, **settings)
        finally:
            await connection.close()

    def configure(**settings):
        if kind == "aio":
            asyncio.run(configure_with_asyncpg(**settings))
        else:
            package.configure_operation(database, operation, **settings)
        query = """SELECT retention, lease, transient_statuses, idempotency.needs_reconciliation(operation)
                     FROM idempotency.operation_contract WHERE operation = %s"""
        return database.execute(query, [operation]).fetchone()

    operation, week, lease = f"{kind}:v1", timedelta(days=7), timedelta(milliseconds=1500)
    settings = {"retention": week, "lease": lease, "transient_statuses": [423], "reconcile": False}
    assert configure(**settings) == tuple(settings.values())
    with pytest.raises(package.InvalidArgumentError, match="reconcil"):
        configure(retention=None, reconcil=True)
    assert configure(reconcile=None) == (week, lease, [423], True)
