"""Raises the error of a check, except inside `record`, where it would make a known outcome unknown."""

from contextlib import ExitStack
from contextvars import ContextVar

from .log import warn_once

in_record_callback: ContextVar[ExitStack | None] = ContextVar("pg_idempotency_in_record", default=None)
"""Inside `record`, a stack that closes at its end."""


def reject(error: Exception) -> None:
    if not in_record_callback.get():
        raise error
    warn_once(str(error), prefix="in the record callback of attempt(): ")
