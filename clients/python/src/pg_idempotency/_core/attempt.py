"""attempt() for synchronous connections."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, TypeVar

from .._attempt.store import run
from .._database.drivers import Django, Driver, SqlAlchemy, driver
from .._database.statements import (
    DEFAULT_SCHEMA,
    Call,
    Key,
    Outcome,
    Result,
    Row,
)
from ..errors import InTransactionError
from .callbacks import check_callback, finished
from .lease import (
    DEFAULT_LEASE,
    OPEN_TRANSACTION,
    STATEMENT_WAIT,
    TRANSACTIONAL_TESTS,
    Attempt,
    Lease,
    Send,
    begun,
    best_effort,
    completion,
    failure,
    give_up_after,
    is_lost,
)

C = TypeVar("C")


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
    wait_timeout: float | None = STATEMENT_WAIT,
    schema: str = DEFAULT_SCHEMA,
) -> Outcome:
    """Commits an attempt, calls the provider through `fn`, and stores its result, a JSON value or a `Result`.

    `record(connection, response)` runs in the transaction that completes the attempt, but not for a refusal. An
    exception from `fn` is raised again and leaves the attempt unsettled, unless it is `NotPerformedError`. So does
    an interruption, such as `KeyboardInterrupt`. If `Attempt.may_have_acted` is true, return no refusal but the
    provider's.

    The lease, in seconds, is renewed while `fn` runs. If you pass a psycopg or asyncpg connection, the renewals use it,
    so `fn` must not. `wait_timeout` is how many seconds to wait for a transaction that holds the key; None uses the
    database's setting.

    Commit immediately before the call; with SQLAlchemy, even reading an attribute of the current user can begin a
    transaction. With Django's ATOMIC_REQUESTS, decorate the view with `transaction.non_atomic_requests`.

    Raises `InTransactionError`, `InProgressError`, `OutcomeUnknownError` or `RequestMismatchError` without calling
    `fn`. If a SQLAlchemy or Django connection is lost during the call, the attempt is completed on a new one, unless
    `fn` has left a transaction open. `record` then runs without the old connection's session settings. If that fails,
    or the response is not JSON, `ResponseNotStoredError` has the provider's `response`.
    """
    check_callback(fn)
    check_callback(record)
    database, owner = driver(connection).require_postgresql(), Lease(Key(schema, scope, operation, key), lease)
    if database.in_transaction() and not database.execute(TRANSACTIONAL_TESTS)[0]:
        raise InTransactionError(OPEN_TRANSACTION)
    send = _sender(database)
    current = run(begun(owner, send, request, wait_timeout))
    if isinstance(current, Outcome):
        return current
    result, testing = None, database.in_transaction()
    try:
        with _renewing(database, owner, current):
            result = Result.of(finished(fn(current)))
        store = partial(record, connection, result.response) if record and not result.refused else None
        row = _complete(database, owner, result, store)
        if database.in_transaction() and not testing:  # fn began one implicitly, for example by a lazy load.
            database.connection.commit()
        return Outcome.of(row)
    except BaseException as error:
        with best_effort("roll back after a failed attempt"):
            if database.in_transaction() and not testing:
                database.connection.rollback()
        run(give_up_after(owner, send, error, result))
        if (raised := failure(error, result)) is not error:
            raise raised from error
        raise


def _sender(database: Driver) -> Send:
    async def send(call: Call) -> Row:
        return database.commit(call)

    return send


def _complete(database: Driver, owner: Lease, result: Result, store: Callable[[], object] | None) -> Row:
    call = completion(owner, result)
    # A new connection would complete the attempt without the writes of a transaction that the callback has left open.
    may_retry = not database.in_transaction()
    try:
        run(owner.require_final(_sender(database), result.http_status))
        if not store:
            return database.commit(call)
        with database.transaction():
            finished(store())
            return database.call(call)
    except Exception as error:
        if not (may_retry and is_lost(error) and _reconnect(database)):
            raise
    with database.transaction():
        state, has_committed, *stored = database.call(call)
        if store and not has_committed:  # Otherwise, only the confirmation of COMMIT was lost.
            finished(store())
        return state, False, *stored


def _reconnect(database: Driver) -> bool:
    """Returns False for a driver's own connection, which cannot be replaced."""
    if isinstance(database, Django):
        database.connection.close()
    elif isinstance(database, SqlAlchemy):
        database.connection.rollback()
    return isinstance(database, Django | SqlAlchemy)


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
