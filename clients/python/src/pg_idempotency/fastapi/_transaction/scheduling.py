"""Keeps a request with an open transaction from waiting for a thread or the event loop that a blocked request holds.

FastAPI runs handlers, response models, error handlers and iterators on AnyIO's default threads, and has no option to
choose others. This module therefore wraps anyio.to_thread.run_sync, which changes nothing for other requests.
It wraps Starlette's BackgroundTask likewise, to make a task wait for the COMMIT of the handler's work.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from threading import current_thread
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

import anyio
from anyio import to_thread
from anyio.lowlevel import RunVar
from sqlalchemy import Connection, Engine, Pool, event
from starlette.background import BackgroundTask
from starlette.types import Scope

from ..._core.guard.sqlalchemy import pool_capacity
from ..._database.drivers import is_postgresql_dialect
from ..._support.blocking import running_loop
from ..._support.patches import patch
from ..._transaction.session import SessionReservation
from ..._transaction.stalls import report_event_loop, report_shared_threads
from .._request import OUTSIDE, route_name
from .late_tasks import LateTasks

_SLOT_TIMEOUT = 30  # SQLAlchemy's default for pool_timeout.
_semaphores: RunVar[WeakKeyDictionary[Pool, anyio.Semaphore]] = RunVar("pg_idempotency_turns")


class BlockedLoop:
    """Reports the routes whose COMMIT can wait for an event loop that any code on it blocks."""

    def __init__(self) -> None:
        self.lifespans: WeakSet[object] = WeakSet()
        """The tasks that run an application's start-up and shutdown, when it has no requests."""
        self._blocker: str | None = None
        self._protected: set[str] = set()

    def note_blocker(self, name: str) -> None:
        """Notes the first code that runs a blocking query on the loop, and warns for each protected route so far."""
        if not self._blocker and asyncio.current_task() not in self.lifespans:
            self._blocker = name
            for protected in sorted(self._protected):
                report_event_loop(protected, name)

    def note_protected(self, name: str) -> None:
        """Notes a protected route with a synchronous session, and warns if some code has blocked the loop."""
        if self._blocker and name not in self._protected:
            report_event_loop(name, self._blocker)
        self._protected.add(name)


_loops: WeakKeyDictionary[asyncio.AbstractEventLoop, BlockedLoop] = WeakKeyDictionary()


def watch_loop(scope: Scope) -> BlockedLoop | None:
    """Returns the running loop's `BlockedLoop`, or None in Trio. Call it for each ASGI scope.

    Statements before the first call, as during the import, cause no warning.
    """
    if not (loop := running_loop()):
        return None
    watched = _loops.get(loop) or _loops.setdefault(loop, BlockedLoop())
    if scope["type"] == "lifespan":
        watched.lifespans.add(asyncio.current_task())
    return watched


class Schedule:
    """The state of one request, with or without a key."""

    def __init__(self, scope: Scope, loop: BlockedLoop | None) -> None:
        self.scope, self.loop = scope, loop
        self.reservation: SessionReservation | None = None
        self.late_tasks: LateTasks | None = None
        self._threads: anyio.CapacityLimiter | None = None

    def forget_request(self) -> None:
        """Breaks a reference cycle, which would keep the request's and the response's body until a garbage collection.

        The ASGI scope leads to a copy of the context, and so to this object. `route_name` needs only the route.
        """
        self.scope = {"route": self.scope.get("route")}

    def check_committing_thread(self) -> None:
        """Warns if the handler has committed in a thread that is neither the event loop's nor AnyIO's.

        Call this on the loop. The handler's next call of another thread pool could wait for blocked requests.
        """
        if self.loop and self.reservation and (thread := self.reservation.committing_thread):
            if thread is not current_thread() and not type(thread).__module__.startswith("anyio."):
                report_shared_threads(self.reservation.name)

    @property
    def in_transaction(self) -> bool:
        return bool(self.reservation and self.reservation.is_open)

    def threads(self) -> anyio.CapacityLimiter:
        """Returns this request's own thread limiter, which has the size of AnyIO's default limiter.

        The connection pool, or else `within_thread_limit`, limits how many requests have one.
        """
        if not self._threads:
            self._threads = anyio.CapacityLimiter(to_thread.current_default_thread_limiter().total_tokens)
        return self._threads


current: ContextVar[Schedule | None] = ContextVar("pg_idempotency_schedule", default=None)


def install() -> None:
    patch(to_thread, "run_sync", _run_in_own_thread)
    patch(BackgroundTask, "__call__", _run_after_commit)


async def _run_in_own_thread(run_sync: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    if (schedule := current.get()) and schedule.in_transaction and options.get("limiter") is None:
        options["limiter"] = schedule.threads()
    return await run_sync(*args, **options)


async def _run_after_commit(run_task: Callable[..., Any], task: BackgroundTask) -> None:
    if (schedule := current.get()) and schedule.in_transaction and schedule.late_tasks:
        return schedule.late_tasks.add(partial(run_task, task))
    await run_task(task)


@event.listens_for(Engine, "before_cursor_execute")
def _note_blocking(connection: Connection, *_: object) -> None:
    """Detects a synchronous PostgreSQL query that runs on the event loop."""
    if not connection.dialect.is_async and (loop := running_loop()) and (watched := _loops.get(loop)):
        if is_postgresql_dialect(connection.dialect):
            watched.note_blocker(route_name(schedule.scope) if (schedule := current.get()) else OUTSIDE)


def within_pool_limit(pool: Any) -> AbstractAsyncContextManager[None]:
    """Admits one request fewer than the pool has connections, for handlers that may use it on the event loop.

    A reservation takes its connection in a thread, and then needs the loop. If reservations had every connection, a
    request without a key would block the loop until the pool's timeout.
    """
    capacity = pool_capacity(pool)
    return _hold_slot(pool, max(capacity - 1, 1), pool.timeout()) if capacity else nullcontext()


def within_thread_limit(pool: Pool) -> AbstractAsyncContextManager[None]:
    """Admits only as many requests as AnyIO has threads, if the connection pool has no limit.

    Keyed requests bypass AnyIO's thread limit, so nothing else would limit their connections.
    """
    threads = to_thread.current_default_thread_limiter().total_tokens
    if pool_capacity(pool) or threads == math.inf:
        return nullcontext()
    return _hold_slot(pool, int(threads), _SLOT_TIMEOUT)


@asynccontextmanager
async def _hold_slot(pool: Pool, limit: int, timeout: float) -> AsyncIterator[None]:
    """Holds one of the pool's `limit` slots during the block. After `timeout` seconds, continues without a slot."""
    if (semaphores := _semaphores.get(None)) is None:
        _semaphores.set(semaphores := WeakKeyDictionary())
    semaphore = semaphores.setdefault(pool, anyio.Semaphore(limit))
    # A handler that holds a slot may itself be waiting for this request, so an unlimited wait could deadlock.
    with anyio.move_on_after(timeout) as waiting:
        await semaphore.acquire()
    try:
        yield
    finally:
        if not waiting.cancelled_caught:
            semaphore.release()
