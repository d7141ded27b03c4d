"""attempt() for asyncio connections."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, TypeVar

from .._core.callbacks import check_callback, finished
from .._core.lease import (
    DEFAULT_LEASE,
    NOT_STARTED,
    OPEN_TRANSACTION,
    STATEMENT_WAIT,
    TRANSACTIONAL_TESTS,
    Attempt,
    Lease,
    begun,
    best_effort,
    completion,
    failure,
    give_up_after,
    is_lost,
)
from .._database.drivers import AsyncDriver, AsyncSqlAlchemy, async_driver
from .._database.statements import DEFAULT_SCHEMA, Key, Outcome, Result, Row
from ..errors import InTransactionError

C = TypeVar("C")
T = TypeVar("T")
# How long a cancellation waits for a statement of the package, in seconds.
_GRACE = 10.0


async def attempt(
    connection: C,
    scope: str,
    operation: str,
    key: str,
    request: object,
    fn: Callable[[Attempt], Awaitable[object]],
    *,
    record: Callable[[C, Any], Awaitable[object]] | None = None,
    lease: float = DEFAULT_LEASE,
    wait_timeout: float | None = STATEMENT_WAIT,
    schema: str = DEFAULT_SCHEMA,
) -> Outcome:
    """The asynchronous version of `pg_idempotency.attempt`.

    If the task is canceled in `fn` or `record`, the attempt ends as after an exception, and the cancellation continues.
    A cancellation waits for up to 10 seconds for a statement of the package, and that of an AnyIO scope also waits for
    `record`. To let `fn` finish, call this function in a separate task that owns the connection, and await the task
    with `asyncio.shield`.
    """
    check_callback(fn)
    check_callback(record)
    database, owner = async_driver(connection).require_postgresql(), Lease(Key(schema, scope, operation, key), lease)
    if database.in_transaction() and not (await database.execute(TRANSACTIONAL_TESTS))[0]:
        raise InTransactionError(OPEN_TRANSACTION)
    current = await _begin(database, owner, request, wait_timeout)
    if isinstance(current, Outcome):
        return current
    result, testing, renewal = None, database.in_transaction(), _Renewal(database, owner, current)

    async def finish(result: Result, store: Callable[[], Awaitable[object]] | None) -> Outcome:
        await renewal.stopped()
        row = await _complete(database, owner, result, store)
        if database.in_transaction() and not testing:  # fn began one implicitly, for example by a lazy load.
            await database.connection.commit()
        return Outcome.of(row)

    async def give_up(error: BaseException) -> None:
        await renewal.stopped()
        with best_effort("roll back after a failed attempt"):
            if database.in_transaction() and not testing:
                await database.connection.rollback()
        await give_up_after(owner, database.commit, error, result)

    try:
        result = Result.of(finished(await fn(current)))
        if not record or result.refused:
            return await _uninterrupted(finish(result, None))
        # This stays in the caller's task, on which the session of an async_scoped_session depends.
        with _shielded_from_anyio():
            return await finish(result, partial(record, connection, result.response))
    except (Exception, asyncio.CancelledError) as error:
        await _uninterrupted(give_up(error))
        if (raised := failure(error, result)) is not error:
            raise raised from error
        raise
    finally:
        renewal.stop()


async def _uninterrupted(work: Coroutine[Any, Any, T] | asyncio.Task[T]) -> T:
    """Delays a cancellation until the work has ended, because the caller may then close or reuse the connection."""
    task, cancellation = asyncio.ensure_future(work), None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:  # AnyIO repeats it at every await.
            if not cancellation:
                limit = asyncio.get_running_loop().call_later(_GRACE, task.cancel)
            cancellation = error
    if cancellation:
        limit.cancel()
        raise cancellation from (None if task.cancelled() else task.exception())
    return task.result()


def _shielded_from_anyio() -> AbstractContextManager[object]:
    """AnyIO would also cancel the rollback of the transaction, and leave the connection unusable."""
    anyio = sys.modules.get("anyio")
    return anyio.CancelScope(shield=True) if anyio else nullcontext()


async def _begin(database: AsyncDriver, owner: Lease, request: object, wait_timeout: float | None) -> Attempt | Outcome:
    task = asyncio.create_task(begun(owner, database.commit, request, wait_timeout))
    try:
        return await _uninterrupted(task)
    except asyncio.CancelledError:
        if not task.cancelled() and not task.exception() and isinstance(task.result(), Attempt):
            await _uninterrupted(owner.give_up(database.commit, NOT_STARTED, is_free=True))
        raise


async def _complete(
    database: AsyncDriver, owner: Lease, result: Result, store: Callable[[], Awaitable[object]] | None
) -> Row:
    call = completion(owner, result)
    # A new connection would complete the attempt without the writes of a transaction that the callback has left open.
    may_retry = not database.in_transaction()
    try:
        await owner.require_final(database.commit, result.http_status)
        if not store:
            return await database.commit(call)
        async with database.transaction():
            finished(await store())
            return await database.call(call)
    except Exception as error:
        if not (may_retry and is_lost(error) and await _reconnect(database)):
            raise
    async with database.transaction():
        state, has_committed, *stored = await database.call(call)
        if store and not has_committed:  # Otherwise, only the confirmation of COMMIT was lost.
            finished(await store())
        return state, False, *stored


async def _reconnect(database: AsyncDriver) -> bool:
    """Returns False for a driver's own connection, which cannot be replaced."""
    if isinstance(database, AsyncSqlAlchemy):
        await database.connection.rollback()
    return isinstance(database, AsyncSqlAlchemy)


class _Renewal:
    """Renews the lease in a task. Canceling that task could interrupt a statement on the caller's connection."""

    def __init__(self, database: AsyncDriver, owner: Lease, current: Attempt) -> None:
        self._stop = asyncio.get_running_loop().create_future()
        self._task = asyncio.create_task(self._renew(database, owner, current))

    def stop(self) -> None:
        self._stop.cancel()

    async def stopped(self) -> None:
        self.stop()
        await asyncio.wait([self._task])

    async def _renew(self, database: AsyncDriver, owner: Lease, current: Attempt) -> None:
        while not current.lease_lost:
            await asyncio.wait([self._stop], timeout=owner.renewal_interval)
            if self._stop.done():
                return
            with best_effort("renew a lease"):
                background = database.background()
                if not background.in_transaction():
                    current.lease_lost = (await background.commit(owner.renew()))[0] != "acquired"
