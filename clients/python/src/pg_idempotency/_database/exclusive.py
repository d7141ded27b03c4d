"""Rejects concurrent calls on one connection, where one call's COMMIT would also commit another's unfinished work."""

import threading
from contextvars import ContextVar

from ..errors import ConfigurationError

current_guard: ContextVar[object] = ContextVar("pg_idempotency_guard", default=None)
"""The guard of the running handler. The tasks that it starts inherit it."""
NO_HANDLER = object()
"""The value of `current_guard` while one of the package's functions runs, apart from its callback."""
_enclosing: ContextVar[tuple[object, ...]] = ContextVar("pg_idempotency_calls", default=())
_running: dict[int, list[object]] = {}
_lock = threading.Lock()


class exclusive:
    """Marks the connection as in use during the block. Raises `ConfigurationError` for a call that is not nested."""

    def __init__(self, connection: object) -> None:
        self._id, self._call = id(connection), object()

    def __enter__(self) -> None:
        enclosing = _enclosing.get()
        with _lock:
            calls = self._calls = _running.setdefault(self._id, [])
            if calls and calls[-1] not in enclosing:
                raise ConfigurationError("the connection is in use by a concurrent call; use one connection per call")
            calls.append(self._call)
        self._token = _enclosing.set((*enclosing, self._call))
        # A call has its own key, so it may use a second connection of an enclosing handler.
        self._guard_token = current_guard.set(NO_HANDLER)

    def __exit__(self, *_: object) -> None:
        with _lock:
            self._calls.remove(self._call)
            if not self._calls:
                del _running[self._id]
        current_guard.reset(self._guard_token)
        _enclosing.reset(self._token)


def depth(connection: object) -> int:
    """Returns the number of nested calls that are running on the connection."""
    return len(_running.get(id(connection), ()))


def enclosing_calls() -> int:
    """Unlike `depth`, it also counts a call that reaches the connection through another object, such as a session."""
    return len(_enclosing.get())
