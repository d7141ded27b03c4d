"""Replaces the connections of SQLAlchemy's or psycopg's pool after a read-only server has rejected a statement.

The pool considers them healthy, and would keep them after its address leads to the new primary. Replacing only one
would mix SQLAlchemy's pool, so that `record` could get a read-only connection after the probe has found a writable one.
"""

import math
import time
from typing import Any
from weakref import WeakKeyDictionary

from .._support.private_names import invalidate_pool

# Without this limit, a stale pool would heal slowly if claims are rare.
_LONGEST_PAUSE = 60.0
_next_replacement: WeakKeyDictionary[object, tuple[float, float]] = WeakKeyDictionary()
"""For each pool whose claims are being rejected: after how many more claims, or when, it is replaced again."""


def note_rejection(pool: Any, *, is_claim: bool) -> bool:
    """Replaces the connections and returns True, unless this is a claim and a recent one has replaced them.

    A server can stay read-only, and the application's reads must not reconnect after every claim.
    """
    if is_claim:
        claims, deadline = _next_replacement.get(pool, (0, 0))
        if claims > 1 and time.monotonic() < deadline:
            _next_replacement[pool] = claims - 1, deadline
            return False
        _next_replacement[pool] = _claims_per_replacement(pool), time.monotonic() + _LONGEST_PAUSE
    _replace_connections(pool)
    return True


def note_acquired_claim(pool: Any) -> None:
    """After rejected claims, replaces the connections that were opened while the server was read-only."""
    if _next_replacement.pop(pool, None):
        _replace_connections(pool)


def _replace_connections(pool: Any) -> None:
    if hasattr(pool, "drain"):
        pool.drain()
    else:
        invalidate_pool(pool)


def _claims_per_replacement(pool: Any) -> float:
    """Makes a rejected claim cost about one connection. With psycopg's pool, each already closes its own."""
    if hasattr(pool, "drain"):
        return math.inf
    return int(pool.checkedin() + pool.checkedout()) if hasattr(pool, "checkedin") else 1
