"""Finds the application's connections that a restart of the database has closed, before a handler meets one.

In attempt mode, the claim succeeds on a connection of the package. The handler's failure would then spend the key.
"""

import selectors
import time
from typing import Any
from weakref import WeakKeyDictionary

from .._support.blocking import socket_selector

_doubted_at = 0.0
_checked_at: WeakKeyDictionary[object, float] = WeakKeyDictionary()


def doubt_connections(*, unless_within: float = 0) -> None:
    """Call this when the package loses or opens a connection, because the server may have restarted."""
    global _doubted_at
    if (now := time.monotonic()) - _doubted_at >= unless_within:
        _doubted_at = now


def is_doubted(connection_or_pool: object) -> bool:
    return _checked_at.get(connection_or_pool, -1) < _doubted_at


def note_checked(connection_or_pool: object) -> None:
    _checked_at[connection_or_pool] = time.monotonic()


def looks_closed(connection: Any) -> bool:
    """Whether a driver's idle connection is closed or has unread data, which is usually the server's last message."""
    if hasattr(connection, "is_closed"):  # asyncpg reads that message itself.
        return bool(connection.is_closed())
    if connection.closed:
        return True
    with socket_selector() as selector:
        selector.register(connection.fileno(), selectors.EVENT_READ)
        return bool(selector.select(0))
