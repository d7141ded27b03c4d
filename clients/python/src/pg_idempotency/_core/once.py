"""The core functions for synchronous connections."""

import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar

from .._database.drivers import driver, is_offline, is_postgresql_dialect
from .._database.statements import (
    DEFAULT_SCHEMA,
    Key,
    Outcome,
    Result,
    accept,
    install_script,
    purge_batch,
    retention,
)
from .callbacks import finished
from .guard.callback import guarded

C = TypeVar("C")


def once(
    connection: C,
    scope: str,
    operation: str,
    key: str,
    request: object,
    fn: Callable[[C], object],
    *,
    commit: bool | None = None,
    wait_timeout: float | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> Outcome:
    """Runs `fn(connection)` once per key and stores its result, a JSON value or a `Result`.

    An exception rolls back the work and frees the key. `commit` chooses who commits:

    - True commits, together with earlier work in an open transaction. Inside a block such as `with atomic()` or `with
      session.begin()`, it raises `InTransactionError` instead of running `fn`.
    - False uses a savepoint. Commit before you send the response.
    - None is like False if a transaction is open, and otherwise like True. With psycopg and SQLAlchemy, any earlier
      query opens one.

    `wait_timeout` is how many seconds to wait for a concurrent call with the same key before `InProgressError`; None
    uses the database's setting. Raises `RequestMismatchError` if the key was used for a different `request`.

    In `fn`, `atomic()`, `connection.transaction()`, `begin_nested()` and `session.begin()` become savepoints, and
    `session.commit()` only flushes. If `fn` ends the transaction, as with COMMIT or `session.rollback()`, writes on a
    second connection of the same pool, or does anything else that transaction mode rejects in a route, its later
    statements fail and the call raises an error. With a psycopg or asyncpg connection, these checks do not see a second
    connection, psycopg's COPY, named cursors, cursors of an explicitly chosen class, or cursors and prepared statements
    that were created before the call.
    """
    database, record = driver(connection).require_postgresql(), Key(schema, scope, operation, key)
    with database.transaction(commit):
        row = database.call(record.reserve(request, wait_timeout))
        if row[0] == "acquired":
            with guarded(database):
                result = Result.of(finished(fn(connection)))
            row = database.call(record.finish(result))
        return Outcome.of(row)


def consume(
    connection: C,
    subscriber: str,
    message_id: str,
    message: object,
    fn: Callable[[C], object],
    *,
    commit: bool | None = None,
    wait_timeout: float | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> bool:
    """Runs `fn(connection)` for the first delivery of a message. Returns False for a duplicate.

    `commit`, `wait_timeout` and the rules for `fn` are as in `once`. Acknowledge the message only after the commit.
    """
    database = driver(connection).require_postgresql()
    with database.transaction(commit):
        first = database.accept(accept(schema, subscriber, message_id, message, wait_timeout))
        if first:
            with guarded(database):
                finished(fn(connection))
            database.accepted()
        return first


def install(connection: object, *, schema: str = DEFAULT_SCHEMA) -> None:
    """Installs or updates the SQL edition, creating the schema if necessary.

    Changes nothing if the schema contains the extension or a newer edition, or on other databases.
    Fails if the extension is too old for this package.
    """
    if is_offline(connection):
        _print(connection, install_script(schema))
    elif (database := driver(connection)).is_postgresql():
        with database.transaction():
            database.execute(install_script(schema))


def set_retention(
    connection: object,
    operation: str,
    duration: timedelta | None,
    *,
    commit: bool | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> None:
    """Sets how long the operation's records are kept; None keeps them indefinitely. `commit` is as in `once`.

    Call it in a migration, as the owner of the tables. It also works with `alembic upgrade --sql`, and does nothing on
    other databases.
    """
    if is_offline(connection):
        _print(connection, retention(schema, operation, duration).inline())
    elif (database := driver(connection)).is_postgresql():
        with database.transaction(commit):
            database.call(retention(schema, operation, duration))


def purge(
    connection: object, *, batch_size: int = 1000, time_limit: float | None = None, schema: str = DEFAULT_SCHEMA
) -> int:
    """Deletes records whose retention has ended, committing after each batch, and returns their number.

    No batch starts after `time_limit` seconds. Raises `InTransactionError` inside a transaction block.
    """
    database, started, total = driver(connection).require_postgresql(), time.monotonic(), 0
    while True:
        with database.transaction(commit=True):
            count: int = database.call(purge_batch(schema, batch_size))[0]
        total += count
        if count < batch_size or (time_limit is not None and time.monotonic() - started >= time_limit):
            return total


def _print(connection: Any, statement: str) -> None:
    """Adds a statement to the script of "alembic upgrade --sql", unless it is for another database."""
    from sqlalchemy import DDL

    if is_postgresql_dialect(connection.dialect):
        connection.execute(DDL(statement.replace("%", "%%")))  # type: ignore[no-untyped-call]
