"""Runs the core's statements and background work, with threads or with asyncio.

The core is written once, as coroutines. With a `BlockingStore` they never suspend, and `run` completes them.
"""

import asyncio
import threading
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from typing import Any, TypeVar

from .._core.retry import Wait, retrying
from .._database.lost_connections import doubt_connections
from .._database.statements import Call, Row
from .._support.blocking import run
from ..errors import UnavailableError, classify, is_lost, translated

T = TypeVar("T")
# The event loop keeps only weak references to its tasks.
_tasks: set[asyncio.Task[Any]] = set()


class _NotSentError(ConnectionError):
    """Connecting has failed, so the statement cannot have committed."""


@contextmanager
def connecting() -> Iterator[None]:
    """Encloses a store's request for a connection."""
    try:
        yield
    except Exception as error:
        if _is_failure_of_database(error):
            raise _NotSentError("could not connect to the database") from error
        raise


def is_temporary(error: BaseException) -> bool:
    # asyncpg does not wrap the errors of its socket.
    return isinstance(error, OSError) or is_lost(error) or isinstance(classify(error), UnavailableError)


def _is_failure_of_database(error: Exception) -> bool:
    """Whether the error is temporary, and not that of a busy pool."""
    return is_temporary(error) and not isinstance(error, UnavailableError)


def _may_have_committed(error: Exception) -> bool:
    return (isinstance(error, OSError) or is_lost(error)) and not isinstance(error, _NotSentError | UnavailableError)


def start_task(coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task, and keeps it from being garbage collected until it is done."""
    task = asyncio.create_task(coroutine)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class Signal:
    """An event that any thread can set. Waiting for it blocks the thread."""

    def __init__(self) -> None:
        self._event = threading.Event()

    def is_set(self) -> bool:
        return self._event.is_set()

    def set(self) -> None:
        self._event.set()

    async def wait(self, seconds: float) -> bool:
        return self._event.wait(min(seconds, threading.TIMEOUT_MAX))


class LoopSignal(Signal):
    """A `Signal` whose waiter suspends its task instead of blocking the thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self._loop, self._woken = loop, asyncio.Event()

    def set(self) -> None:
        super().set()
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._woken.set)

    async def wait(self, seconds: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._woken.wait()
        return self.is_set()


class Store(ABC):
    async def call(self, call: Call, wait: Wait | None = None, lost: list[Exception] | None = None) -> Row:
        """Commits one call. After a temporary failure, retries it once, and then for as long as `wait` allows.

        `lost` receives the error of each try that may have committed.
        """

        async def send(_: Exception | None) -> Row:
            try:
                with translated(call.schema, call.function):
                    return await self._execute(call)
            except Exception as error:
                if is_lost(error) or isinstance(error, OSError):
                    doubt_connections()
                if lost is not None and _may_have_committed(error):
                    lost.append(error)
                raise

        try:
            return await retrying(send, _is_failure_of_database, wait)
        except Exception as error:
            if not _is_failure_of_database(error):
                raise
            cause = error.__cause__ if isinstance(error, _NotSentError) else error
            raise UnavailableError("the database could not complete the request; retry with the same key") from cause

    @abstractmethod
    async def _execute(self, call: Call) -> Row: ...

    @abstractmethod
    def signal(self) -> Signal: ...

    @abstractmethod
    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Starts background work. Any thread can call this."""


class BlockingStore(Store):
    def __init__(self, execute: Callable[[Call], Row]) -> None:
        self.execute = execute

    async def _execute(self, call: Call) -> Row:
        return self.execute(call)

    def signal(self) -> Signal:
        return Signal()

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        context = copy_context()  # The application's connection hooks may read the request's variables.
        threading.Thread(target=lambda: context.run(run, work()), name="pg-idempotency-lease", daemon=True).start()


class LoopStore(Store):
    def __init__(self, execute: Callable[[Call], Awaitable[Row]]) -> None:
        self.execute, self._loop = execute, asyncio.get_running_loop()

    async def _execute(self, call: Call) -> Row:
        return await self.execute(call)

    def signal(self) -> Signal:
        return LoopSignal(self._loop)

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        with suppress(RuntimeError):  # The loop is closed, and the lease expires.
            self._loop.call_soon_threadsafe(lambda: start_task(work()))
