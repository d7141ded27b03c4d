"""once() and consume() for synchronous connections."""

from collections.abc import Callable
from datetime import timedelta
from typing import TypeVar

from .._database.drivers import driver
from .._database.statements import DEFAULT_SCHEMA, Key, Outcome, Result, accept
from .._support.option_forms import checked
from .callbacks import check_result
from .guard.callback import guarded
from .ids import check_id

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
    wait_timeout: float | timedelta | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> Outcome:
    """Runs `fn(connection)` once per key and stores its result, a JSON value or a `Result`.

    An exception rolls back the work and frees the key. A refusal keeps the work. `commit` chooses who commits:

    - True commits, together with earlier work in an open transaction. Inside a block such as `with atomic()` or `with
      session.begin()`, it raises `InTransactionError` instead of running `fn`.
    - False uses a savepoint. Commit before you send the response.
    - None is like False if a transaction is open, and otherwise like True. With psycopg and SQLAlchemy, any earlier
      query opens one.

    `wait_timeout` is how long to wait for a concurrent call with the same key before `InProgressError`; None uses
    the database's setting. Raises `RequestMismatchError` if the key was used for a different `request`.

    In `fn`, `atomic()`, `connection.transaction()`, `begin_nested()` and `session.begin()` become savepoints, and
    `session.commit()` only flushes: loaded objects expire at the next lock. If `fn` ends the transaction, as with
    COMMIT or `session.rollback()`, or writes on a second connection of the same pool, its later statements fail and the
    call raises an error. With a psycopg or asyncpg connection, these checks do not see a second connection, psycopg's
    COPY, named cursors, cursors of an explicitly chosen class, or cursors and prepared statements that were created
    before the call.

    SET LOCAL lasts until the real commit. Only with a SQLAlchemy session does the call reject a statement that would
    see the role or tenant of an earlier block or commit.
    """
    commit, schema = checked("commit", commit), checked("schema", schema)
    wait = checked("wait_timeout", wait_timeout)
    check_id("key", key)
    database, record = driver(connection).require_postgresql(), Key(schema, scope, operation, key)
    with database.transaction(commit):
        row = database.call(record.reserve(request, wait))
        if row[0] == "acquired":
            with guarded(database):
                result = Result.of(check_result(fn(connection)))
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
    wait_timeout: float | timedelta | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> bool:
    """Runs `fn(connection)` for the first delivery of a message. Returns False for a duplicate.

    `commit`, `wait_timeout` and the rules for `fn` are as in `once`. Acknowledge the message only after the commit.
    """
    commit, schema = checked("commit", commit), checked("schema", schema)
    wait = checked("wait_timeout", wait_timeout)
    check_id("message_id", message_id)
    database = driver(connection).require_postgresql()
    with database.transaction(commit):
        first = database.accept(accept(schema, subscriber, message_id, message, wait))
        if first:
            with guarded(database):
                check_result(fn(connection))
            database.accepted()
        return first
