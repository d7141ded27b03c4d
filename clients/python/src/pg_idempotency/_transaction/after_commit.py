"""Callbacks that wait for the real COMMIT of a SQLAlchemy session.

With a key, SQLAlchemy's own event after_commit fires when only a savepoint has been released. A job that it enqueued
could start before the rows are visible, or although they are rolled back later.
"""

from collections.abc import Callable
from inspect import isawaitable
from typing import Any

from sqlalchemy import event
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.util import await_only

from .._core.callbacks import check_callback
from .._database.drivers import current_session
from .._support.log import logger

Callback = Callable[[], object]
# While a request is protected, this entry of Session.info collects the callbacks of committed savepoints.
DEFERRED = "pg_idempotency.deferred"
_PENDING = "pg_idempotency.pending"


def after_commit(session: object, callback: Callback) -> None:
    """Runs `callback()` once the session's next commit has reached the database, with or without a key.

    Call this before `commit()`. The callback never runs after a rollback or on a replay. Its exceptions are logged,
    because the work has committed. With an AsyncSession, it may be asynchronous.
    """
    check_callback(callback)
    target = current_session(session)
    target = getattr(target, "sync_session", target)
    if _PENDING not in target.info:
        target.info[_PENDING] = _Pending(target)
    target.info[_PENDING].callbacks.append((target.get_nested_transaction(), callback))


def has_callbacks(session: Session) -> bool:
    """Whether a callback waits for the session's next commit."""
    return _PENDING in session.info and bool(session.info[_PENDING].callbacks)


def defer_callbacks(session: Session, ended: SessionTransaction) -> None:
    """Collects the callbacks of a root transaction now, for a listener that may run before the session's own."""
    if _PENDING in session.info:
        session.info[_PENDING].end(session, ended)


def run_callbacks(callbacks: list[Callback]) -> None:
    """Runs and removes each callback. Errors are only logged, because the work has committed."""
    while callbacks:
        try:
            if isawaitable(result := callbacks.pop(0)()):
                await_only(result)
        except Exception:
            logger.exception("an after_commit callback failed")


class _Pending:
    """The waiting callbacks of one session, each with the savepoint whose rollback discards it, if any."""

    def __init__(self, session: Session) -> None:
        self.callbacks: list[tuple[SessionTransaction | None, Callback]] = []
        self.committed: SessionTransaction | None = None
        event.listen(session, "after_commit", self.note_commit)
        event.listen(session, "after_transaction_end", self.end)

    def note_commit(self, session: Session) -> None:
        self.committed = session.get_nested_transaction() or session.get_transaction()

    def end(self, session: Session, transaction: Any) -> None:
        """Handles the callbacks of a transaction or savepoint that has ended. A rollback discards them.

        A released savepoint passes them to its parent. A commit runs them, or defers them in a protected request.
        """
        committed = transaction is self.committed
        if transaction.nested:
            parent = session.get_nested_transaction()
            self.callbacks = [
                (parent if savepoint is transaction else savepoint, callback)
                for savepoint, callback in self.callbacks
                if committed or savepoint is not transaction
            ]
        elif transaction.parent is None:
            due, self.callbacks = [callback for _, callback in self.callbacks if committed], []
            if DEFERRED in session.info:
                session.info[DEFERRED].extend(due)
            else:
                run_callbacks(due)
