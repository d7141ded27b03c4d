"""Helpers for an application's tests."""

from contextlib import closing
from functools import partial
from typing import Any

from ._core.install import install
from ._database.drivers import Django, Driver, SqlAlchemy, async_driver, driver
from ._database.statements import DEFAULT_SCHEMA, Call, text
from ._support.log import best_effort
from ._support.option_forms import checked

__all__ = ["reset"]

_TABLES = (
    "idempotency_attempt_history",
    "idempotency_record",
    "accepted_message",
    "accepted_position",
    "processed_message",
    "request_result",
)

_LIMIT_WAITS = "SET LOCAL lock_timeout = '1 s'"
# Waiting for a row that the test's transaction has locked would never end.
_DELETE_ATTEMPTS = """
    WITH attempt AS (
        DELETE FROM {0}.idempotency_record
         WHERE (scope, operation, request_key) IN (
               SELECT scope, operation, request_key FROM {0}.idempotency_record
                WHERE attempt IS NOT NULL FOR UPDATE SKIP LOCKED)
        RETURNING scope, operation, request_key)
    DELETE FROM {0}.idempotency_attempt_history WHERE (scope, operation, request_key) IN (TABLE attempt)"""


def reset(connection: object, *, schema: str = DEFAULT_SCHEMA) -> None:
    """Deletes every key and message ID, so use it only on a test database. Contracts and accounts stay.

    Installs the SQL edition if the schema has neither edition, as when migrations are disabled. Commits unless a
    transaction is open, and does nothing on other databases. Inside a transaction of SQLAlchemy or Django, it also
    deletes committed attempts on a second connection, because `mode="attempt"` does not see the test's transaction.

    With SQLAlchemy's asynchronous connection or session, call `await session.run_sync(reset)`.
    """
    schema = checked("schema", schema)
    database, quoted = _driver(connection), '"' + schema.replace('"', '""') + '"'
    if not database.is_postgresql():
        return
    # Without parameters, drivers differ in how they treat "%".
    escaped = "U&" + quoted.replace("\\", "\\\\").replace("%", "\\0025")
    if database.in_transaction():
        with best_effort("delete the committed attempts"):
            _delete_attempts(database, quoted, escaped)
    with database.transaction():
        if not _is_installed(database, quoted):
            install(connection, schema=schema)
        for table in _TABLES:
            database.execute(f"DELETE FROM {escaped}.{table}")


def _driver(connection: object) -> Driver:
    try:
        return driver(connection)
    except TypeError:  # Its message advises pg_idempotency.aio, which has no reset.
        raise TypeError(
            "expected a synchronous psycopg, SQLAlchemy or Django connection or a Session, not "
            f"{type(connection).__name__}; with an AsyncConnection or AsyncSession of SQLAlchemy, "
            "call await connection.run_sync(reset)"
        ) from None


def _find_table(quoted: str) -> Call:
    return Call("pg_catalog", "to_regclass", "*", (text(f"{quoted}.idempotency_record"),))


def _is_installed(database: Driver, quoted: str) -> bool:
    return database.call(_find_table(quoted))[0] is not None


def _delete_attempts(database: Driver, quoted: str, escaped: str) -> None:
    """Deletes committed attempts on a second connection, outside the test's transaction. Needs an ORM's settings."""
    if isinstance(database, Django):
        from .django._attempt.store import AliasSource

        connection = AliasSource(database.connection.alias).connect()
    elif isinstance(database, SqlAlchemy):
        from ._attempt.engines import EngineSource

        source = EngineSource(lambda: database.connection, None)
        if database.bind().dialect.is_async:
            source.run_async(partial(_delete_attempts_async, quoted, escaped))
            return
        connection = source.connect()
    else:
        return
    with closing(connection), (other := driver(connection)).transaction():
        other.execute(_LIMIT_WAITS)
        if _is_installed(other, quoted):
            other.execute(_DELETE_ATTEMPTS.format(escaped))


async def _delete_attempts_async(quoted: str, escaped: str, connection: Any) -> None:
    try:
        async with (other := async_driver(connection)).transaction():
            await other.execute(_LIMIT_WAITS)
            if (await other.call(_find_table(quoted)))[0] is not None:
                await other.execute(_DELETE_ATTEMPTS.format(escaped))
    finally:
        await connection.close()
