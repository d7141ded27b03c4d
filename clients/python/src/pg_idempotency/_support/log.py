"""The package's logger."""

import json
import logging

logger = logging.getLogger("pg_idempotency")
_warned: set[str] = set()


def warn_once(message: str) -> None:
    """Logs the message once per process. It must not contain request data, so that the set stays small."""
    if not has_warned(message):
        _warned.add(message)
        logger.warning("%s", message)


def fields(**values: object) -> str:
    """Writes the values as JSON strings in ASCII, so that a client's text cannot forge a field or a line."""
    return " ".join(f"{name}={json.dumps(str(value))}" for name, value in values.items())


def has_warned(message: str) -> bool:
    return message in _warned
