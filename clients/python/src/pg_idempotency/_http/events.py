"""Tells the option on_outcome what became of a keyed request."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from dataclasses import dataclass
from typing import Literal

from .._core.callbacks import check_result
from .._database.statements import Key
from .._support.log import logger
from ..errors import (
    AbandonedError,
    GoneError,
    IdempotencyError,
    InProgressError,
    OutcomeUnknownError,
    RequestMismatchError,
    classify,
)
from .status import is_server_error
from .stored import Response

Mode = Literal["transaction", "attempt"]
OutcomeName = Literal[
    "executed", "replayed", "in_progress", "mismatch", "gone", "unknown", "freed", "failed", "rejected"
]
_BY_ERROR: dict[type[IdempotencyError], OutcomeName] = {
    InProgressError: "in_progress",
    RequestMismatchError: "mismatch",
    GoneError: "gone",
    AbandonedError: "gone",
    OutcomeUnknownError: "unknown",
}


@dataclass(frozen=True)
class OutcomeEvent:
    """The argument of `on_outcome`."""

    outcome: OutcomeName
    """One of these:

    - `executed`: the handler ran, and the key is completed.
    - `replayed`: a stored response was sent.
    - `in_progress`: another request holds the key (409).
    - `mismatch`: the key was used for another request (422).
    - `gone`: the key was used or abandoned, and has no stored response (410).
    - `unknown`: the request left the key `unknown`, could not record its outcome, or found the key `unknown` (409,
      or 500 if the contract has `reconcile` set to false).
    - `freed`: the handler called `not_performed()`, or its transaction rolled back with a status below 500.
    - `failed`: another failure after which a retry may succeed, such as a rollback with a 5xx status, a failed run of a
      repeatable route, or an unavailable database.
    - `rejected`: the key or the request was not acceptable, so the key was not reserved.
    """
    operation: str
    """The route's operation."""
    scope: str | None
    """The user or tenant that the key belongs to, or None if the key is None."""
    key: str | None
    """The client's key, or None if it or the scope is invalid. Do not use it or the scope as a metric's label."""
    mode: Mode
    """The route's mode."""


class Report:
    """Collects one request's outcome, and sends it at most once. Any thread can send it."""

    def __init__(self, callback: Callable[[OutcomeEvent], object] | None, operation: str, mode: Mode) -> None:
        self._callback, self._operation, self._mode = callback, operation, mode
        self.key: Key | None = None
        self.outcome: OutcomeName = "rejected"
        """What to send if nothing else happens."""
        self.context: Context | None = None
        """Replaces the sender's context, whose span may be that of a finished part of the request."""
        self._unsent = threading.Lock()
        """An atomic flag: the first call of `send` acquires it, and it is never released."""

    @property
    def is_sent(self) -> bool:
        return self._unsent.locked()

    def note_replay(self, response: Response) -> None:
        """Sets the outcome for a stored response."""
        # A response that must not or cannot be stored is replaced by a stored error.
        is_gone = response.status == GoneError.http_status and GoneError.reason.encode() in response.body
        self.outcome = "gone" if is_gone else "replayed"

    def note_error(self, error: Exception) -> None:
        """Sets the outcome for an error that occurred before the handler, if the package knows the error."""
        if known := classify(error):
            self.outcome = _BY_ERROR.get(type(known), "failed" if is_server_error(known.http_status) else "rejected")

    @contextmanager
    def sending_errors(self) -> Iterator[None]:
        """Sends the report if the block, which precedes the handler, raises an error.

        An application's error before the reservation is left to `end`, because its outcome depends on the status.
        """
        try:
            yield
        except Exception as error:
            if self.outcome != "rejected" or classify(error):
                self.note_error(error)
                self.send()
            raise

    def end(self, status: int) -> None:
        """Sends the outcome of a request whose response has this status."""
        self.send("failed" if is_server_error(status) and self.outcome in ("freed", "rejected") else None)

    def send(self, outcome: OutcomeName | None = None) -> None:
        """Calls `on_outcome`, unless the report has already been sent. Its exceptions are only logged."""
        if not self._unsent.acquire(blocking=False) or self._callback is None:
            return
        scope, key = (self.key.scope, self.key.key) if self.key else (None, None)
        event = OutcomeEvent(outcome or self.outcome, self._operation, scope, key, self._mode)
        try:
            check_result(self._callback(event) if self.context is None else self.context.run(self._callback, event))
        except Exception:
            logger.exception("on_outcome raised an error, which does not affect the request")
