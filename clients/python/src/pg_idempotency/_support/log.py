"""The package's logger."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager

from ..errors import Entry, with_entry

logger = logging.getLogger("pg_idempotency")
_warned: set[str] = set()


def warn_once(message: str, entry: Entry | None = None, *, prefix: str = "") -> None:
    """Logs the message once per process. It must not contain request data, so that the set stays small.

    A different `prefix` does not make it a new message.
    """
    if not has_warned(message):
        _warned.add(message)
        logger.warning("%s%s", prefix, with_entry(message, entry) if entry else message)


def fields(**values: object) -> str:
    """Writes the values as JSON strings in ASCII, so that a client's text cannot forge a field or a line."""
    return " ".join(f"{name}={json.dumps(str(value))}" for name, value in values.items())


def has_warned(message: str) -> bool:
    return message in _warned


@contextmanager
def best_effort(action: str) -> Iterator[None]:
    """Logs a failure. At worst the lease expires, which is safe."""
    try:
        yield
    except Exception:
        logger.warning("could not %s", action, exc_info=True)
