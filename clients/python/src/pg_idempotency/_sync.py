"""The core functions for synchronous connections."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from inspect import iscoroutine
from typing import Any, TypeVar

from ._attempt import (
    DEFAULT_LEASE,
    OPEN_TRANSACTION,
    TRANSACTIONAL_TESTS,
    Attempt,
    Lease,
    begun,
    best_effort,
    raise_if_misleading,
)
from ._drivers import Driver, driver
from ._sql import DEFAULT_SCHEMA, Key, Outcome, Result, accept, choose_schema, sql_edition
from .errors import InTransactionError, WrongStateError

C = TypeVar("C")


def once(
    connection: C,
    scope: str,
    operation: str,
    key: str,
    request: object,
    fn: Callable[[C], object],
    *,
    wait_timeout: float | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> Outcome:
    """Runs `fn(connection)` once per key and stores its result, a JSON value or a `Result`.

    Commits, unless a transaction is already open. An exception rolls back the work and frees the key.
    `wait_timeout` is in seconds; None uses the database's setting.
    """
    database, record = driver(connection), Key(schema, scope, operation, key)
    with database.transaction():
        row = database.call(record.reserve(request, wait_timeout))
        if row[0] == "acquired":
            row = database.call(record.finish(Result.of(_finished(fn(connection)))))
        return Outcome.of(row)


def consume(
    connection: C,
    subscriber: str,
    message_id: str,
    message: object,
    fn: Callable[[C], object],
    *,
    wait_timeout: float | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> bool:
    """Runs `fn(connection)` for the first delivery of a message. Returns False for a duplicate.

    Commits, unless a transaction is already open. Acknowledge the message only after the commit.
    """
    database = driver(connection)
    with database.transaction():
        first = bool(database.call(accept(schema, subscriber, message_id, message, wait_timeout))[0])
        if first:
            _finished(fn(connection))
            database.execute("SELECT 1")  # Fails if fn caught a database error; COMMIT would roll back silently.
        return first


def attempt(
    connection: C,
    scope: str,
    operation: str,
    key: str,
    request: object,
    fn: Callable[[Attempt], object],
    *,
    record: Callable[[C, Any], object] | None = None,
    lease: float = DEFAULT_LEASE,
    wait_timeout: float | None = 0,
    schema: str = DEFAULT_SCHEMA,
) -> Outcome:
    """Commits an attempt, calls the provider through `fn`, and stores its result, a JSON value or a `Result`.

    `record(connection, response)` runs in the transaction that completes the attempt, but not for a refusal.
    The lease, in seconds, is renewed while `fn` runs. An exception from `fn` is raised again and leaves the
    attempt unsettled, unless it is `NotPerformedError`.

    Raises `InTransactionError`, `InProgressError` or `OutcomeUnknownError` without calling `fn`.
    """
    database, owner = driver(connection), Lease(Key(schema, scope, operation, key), lease)
    if database.in_transaction() and not database.execute(TRANSACTIONAL_TESTS)[0]:
        raise InTransactionError(OPEN_TRANSACTION)
    current = begun(database.commit(owner.begin(request, wait_timeout)))
    if isinstance(current, Outcome):
        return current
    result, testing = None, database.in_transaction()
    try:
        with _renewing(database, owner, current):
            result = Result.of(_finished(fn(current)))
        with database.transaction():
            if record and not result.refused:
                _finished(record(connection, result.response))
            row = database.call(owner.finish(result))
        if database.in_transaction() and not testing:  # fn began one implicitly, for example by a lazy load.
            database.connection.commit()
        return Outcome.of(row)
    except Exception as error:
        with best_effort("record the failure of an attempt"):
            if database.in_transaction() and not testing:
                database.connection.rollback()
            for call in owner.give_up(error, returned=result is not None):
                with suppress(WrongStateError):
                    database.commit(call)
                    break
        raise_if_misleading(error)
        raise


def install(connection: object, *, schema: str = DEFAULT_SCHEMA) -> None:
    """Installs or updates the SQL edition, creating the schema if necessary."""
    database = driver(connection)
    with database.transaction():
        database.call(choose_schema(schema))
        database.execute(sql_edition())


def _finished(value: object) -> object:
    if iscoroutine(value):
        value.close()
        raise TypeError("the callback is asynchronous; use pg_idempotency.aio")
    return value


@contextmanager
def _renewing(database: Driver, owner: Lease, current: Attempt) -> Iterator[None]:
    stop = threading.Event()

    def renew() -> None:
        while not current.lease_lost and not stop.wait(owner.renewal_interval):
            with best_effort("renew a lease"), database.background() as background:
                if not background.in_transaction():
                    current.lease_lost = background.commit(owner.renew())[0] != "acquired"

    thread = threading.Thread(target=renew, name="pg-idempotency-lease", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
