"""attempt() for asyncio connections."""

import asyncio
import math
import sys
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext
from datetime import timedelta
from functools import partial
from typing import Any, NamedTuple, TypeVar

from .._core.attempt import Attempt, Run
from .._core.callbacks import check_callback, check_result
from .._core.lease import DEFAULT_LEASE, STATEMENT_WAIT, Lease
from .._database.drivers import async_driver
from .._database.statements import DEFAULT_SCHEMA, Call, Key, Outcome, Result
from .._support.option_forms import checked

C = TypeVar("C")
T = TypeVar("T")
# How long a cancellation waits for a statement of the package or for the database, in seconds.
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
    lease: float | timedelta = DEFAULT_LEASE,
    wait_timeout: float | timedelta | None = STATEMENT_WAIT,
    schema: str = DEFAULT_SCHEMA,
) -> Outcome:
    """The asynchronous version of `pg_idempotency.attempt`.

    If the task is canceled in `fn` or `record`, the attempt ends as after an exception, and the cancellation continues.
    A cancellation waits for up to 10 seconds for a statement of the package or for an unavailable database, and that of
    an AnyIO scope also waits for `record`. To let `fn` finish, call this function in a separate task that owns the
    connection, and await the task with `asyncio.shield`.
    """
    record, schema = checked("record", record), checked("schema", schema)
    seconds, wait = checked("lease", lease), checked("wait_timeout", wait_timeout)
    check_callback(fn)
    check_callback(record)
    steps = Run(async_driver(connection).require_postgresql(), Lease(Key(schema, scope, operation, key), seconds))
    current = await _begin(steps, request, wait)
    if isinstance(current, Outcome):
        return current
    # Canceling the task could interrupt a statement on the caller's connection.
    stop = asyncio.get_running_loop().create_future()
    renewal = asyncio.create_task(_renew(steps, current, stop))

    async def after_renewals(step: Callable[..., Awaitable[T]], *arguments: object) -> T:
        """Stops the renewals, waits until they no longer use the connection, and runs the step."""
        stop.cancel()
        await asyncio.wait([renewal])
        return await step(*arguments)

    try:
        steps.result = Result.of(check_result(await fn(current)))
        if not record or steps.result.refused:
            return await _uninterrupted(after_renewals(steps.finish))
        preparation = asyncio.create_task(after_renewals(steps.prepare_record))
        return await _finish_with_record(steps, preparation, partial(record, connection))
    except (Exception, asyncio.CancelledError) as error:
        await _uninterrupted(after_renewals(steps.give_up, error))
        steps.explain(error)
        raise
    finally:
        stop.cancel()


async def _begin(steps: Run, request: object, wait_timeout: float | None) -> Attempt | Outcome:
    """Acquires the key. If the caller is canceled meanwhile, releases it again, because the callback will not run."""
    task = asyncio.create_task(steps.begin(request, wait_timeout))
    try:
        return await _uninterrupted(task)
    except asyncio.CancelledError:
        if not task.cancelled() and not task.exception() and isinstance(task.result(), Attempt):
            await _uninterrupted(steps.release_unstarted())
        raise


async def _renew(steps: Run, current: Attempt, stop: asyncio.Future[None]) -> None:
    while not current.lease_lost:
        await asyncio.wait([stop], timeout=steps.lease.renewal_interval)
        if stop.done():
            return
        await steps.renew(current)


async def _finish_with_record(
    steps: Run, preparation: asyncio.Task[Call], record: Callable[[Any], Awaitable[object]]
) -> Outcome:
    """Stores the outcome even after a cancellation, if the database becomes available within the grace period."""
    cancellation = await _outlast(preparation)
    if cancellation and (preparation.cancelled() or preparation.exception()):
        raise cancellation.error from _failure(preparation)
    # This stays in the caller's task, on which the session of an async_scoped_session depends.
    # AnyIO would also cancel the rollback of the transaction, and leave the connection unusable.
    with _shielded_from_anyio():
        finish = steps.finish_with_record(preparation.result(), record)
        if not cancellation or cancellation.is_of_anyio:  # AnyIO repeats its cancellation at the caller's next await.
            return await finish
        try:
            async with asyncio.timeout_at(cancellation.deadline):
                await finish
        except Exception as error:
            raise cancellation.error from error
    raise cancellation.error


async def _uninterrupted(work: Coroutine[Any, Any, T] | asyncio.Task[T]) -> T:
    """Delays a cancellation until the work has ended, because the caller may then close or reuse the connection."""
    task = asyncio.ensure_future(work)
    if cancellation := await _outlast(task):
        raise cancellation.error from _failure(task)
    return task.result()


class _Cancellation(NamedTuple):
    error: asyncio.CancelledError
    deadline: float
    """The end of the grace period, on the event loop's clock."""
    is_of_anyio: bool


async def _outlast(task: asyncio.Task[Any]) -> _Cancellation | None:
    """Waits until the task has ended. Returns the caller's cancellation, which ends the task after the grace period."""
    cancellation: _Cancellation | None = None
    while not task.done():
        try:
            # AnyIO would repeat its cancellation at every await, and this loop would spin.
            with _shielded_from_anyio() if cancellation else nullcontext():
                await asyncio.wait([task])
        except asyncio.CancelledError as error:
            if not cancellation:
                limit = asyncio.get_running_loop().call_later(_GRACE, task.cancel)
            cancellation = _Cancellation(error, limit.when(), not cancellation and _is_anyio_scope_canceled())
    if cancellation:
        limit.cancel()
    return cancellation


def _failure(task: asyncio.Task[Any]) -> BaseException | None:
    return None if task.cancelled() else task.exception()


def _is_anyio_scope_canceled() -> bool:
    anyio = sys.modules.get("anyio")
    return bool(anyio and anyio.current_effective_deadline() == -math.inf)


def _shielded_from_anyio() -> AbstractContextManager[object]:
    anyio = sys.modules.get("anyio")
    return anyio.CancelScope(shield=True) if anyio else nullcontext()
