"""Rejects concurrent calls on one connection, where one call's COMMIT would also commit another's unfinished work."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from ..errors import ConfigurationError

current_guard: ContextVar[object] = ContextVar("pg_idempotency_guard", default=None)
"""The guard of the running handler. The tasks that it starts inherit it."""
NO_HANDLER = object()
"""The value of `current_guard` while one of the package's functions runs, apart from its callback."""
_enclosing: ContextVar[tuple[object, ...]] = ContextVar("pg_idempotency_calls", default=())
_running: dict[int, list[object]] = {}
_lock = threading.Lock()


@contextmanager
def exclusive(connection: object) -> Iterator[None]:
    """Marks the connection as in use during the block. Raises `ConfigurationError` for a call that is not nested."""
    call = object()
    with _lock:
        calls = _running.setdefault(id(connection), [])
        if calls and calls[-1] not in _enclosing.get():
            raise ConfigurationError("the connection is in use by a concurrent call; use one connection per call")
        calls.append(call)
    token = _enclosing.set((*_enclosing.get(), call))
    # A call has its own key, so it may use a second connection of an enclosing handler.
    guard = current_guard.set(NO_HANDLER)
    try:
        yield
    finally:
        with _lock:
            calls.remove(call)
            if not calls:
                del _running[id(connection)]
        current_guard.reset(guard)
        _enclosing.reset(token)


def depth(connection: object) -> int:
    """Returns the number of nested calls that are running on the connection."""
    return len(_running.get(id(connection), ()))


def enclosing_calls() -> int:
    """Unlike `depth`, it also counts a call that reaches the connection through another object, such as a session."""
    return len(_enclosing.get())
