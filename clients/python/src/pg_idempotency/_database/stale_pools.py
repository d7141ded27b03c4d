"""Replaces the connections of a SQLAlchemy pool after a read-only server has rejected a statement.

The pool considers them healthy, and would keep them after its address leads to the new primary. Replacing only one
would mix the pool, so that `record` could get a read-only connection after the probe has found a writable one.
"""

import time
from typing import Any
from weakref import WeakKeyDictionary

from .._support.private_names import invalidate_pool

# Without this limit, a stale pool would heal slowly if claims are rare.
_LONGEST_PAUSE = 60.0
_pauses: WeakKeyDictionary[object, tuple[int, float]] = WeakKeyDictionary()
"""For each pool, the number of rejected claims that will leave it alone, and until when."""


def replace_connections(pool: Any, *, is_claim: bool) -> None:
    """A server can stay read-only, so only the first of every n claims replaces a pool of n connections."""
    if is_claim:
        claims, end = _pauses.get(pool, (0, 0.0))
        if claims > 0 and time.monotonic() < end:
            _pauses[pool] = claims - 1, end
            return
        size = pool.checkedin() + pool.checkedout() if hasattr(pool, "checkedin") else 1
        _pauses[pool] = size - 1, time.monotonic() + _LONGEST_PAUSE
    invalidate_pool(pool)
