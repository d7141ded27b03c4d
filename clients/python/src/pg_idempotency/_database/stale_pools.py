"""Replaces the connections of SQLAlchemy's or psycopg's pool after a read-only server has rejected a statement.

The pool considers them healthy, and would keep them after its address leads to the new primary.
"""

import math
import time
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from .._support.private_names import invalidate_pool

# Without this limit, a stale pool would heal slowly if claims are rare.
_LONGEST_PAUSE = 60.0
_next_replacement: WeakKeyDictionary[object, tuple[float, float]] = WeakKeyDictionary()
"""For each pool that a rejected claim has replaced: after how many more such claims, or when, it is replaced again."""
_possibly_mixed: WeakSet[object] = WeakSet()


def replace_after_rejection(pool: Any, *, is_claim: bool) -> bool:
    """Replaces the connections and returns True, unless this is a claim and a recent one has replaced them.

    A server can stay read-only, and the application's reads must not reconnect after every claim.
    """
    if is_claim:
        _possibly_mixed.add(pool)
        claims, deadline = _next_replacement.get(pool, (0, 0))
        if claims > 1 and time.monotonic() < deadline:
            _next_replacement[pool] = claims - 1, deadline
            return False
        _next_replacement[pool] = _claims_per_replacement(pool), time.monotonic() + _LONGEST_PAUSE
    if hasattr(pool, "drain"):
        pool.drain()
    else:
        invalidate_pool(pool)
    return True


def replace_if_mixed(sqlalchemy_pool: object) -> None:
    """After a rejected claim, one writable connection proves nothing about those of a callback, renewal or `record`."""
    if sqlalchemy_pool in _possibly_mixed:
        invalidate_pool(sqlalchemy_pool)
        _possibly_mixed.discard(sqlalchemy_pool)


def _claims_per_replacement(pool: Any) -> float:
    """Returns the number at which a rejected claim costs about one connection."""
    if hasattr(pool, "drain"):
        return math.inf  # With psycopg's pool, the caller closes the rejected connection, so only the deadline applies.
    return int(pool.checkedin() + pool.checkedout()) if hasattr(pool, "checkedin") else 1
