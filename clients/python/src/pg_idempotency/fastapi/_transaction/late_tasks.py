"""Runs background tasks after the real COMMIT, which FastAPI would run before the dependencies have committed."""

from collections.abc import Awaitable, Callable
from contextlib import ExitStack

from sqlalchemy.orm import Session

from ..._core.guard.session_events import listen
from ..._support.replaced import replaced


class LateTasks:
    """A task may use the request's session and its objects, so that is closed, and committed again, after the tasks."""

    def __init__(self, session: Session) -> None:
        self._session, self._exit_stack = session, ExitStack()
        self.tasks: list[Callable[[], Awaitable[None]]] = []
        self._commits = self._closes = False

    def add(self, task: Callable[[], Awaitable[None]]) -> None:
        if not self.tasks:
            self._exit_stack.enter_context(replaced(self._session, "close", self._close_later))
            listen(self._session, "after_commit", self._note_commit, self._exit_stack)
        self.tasks.append(task)

    def end(self, *, have_run: bool) -> None:
        """Does with the session what the dependencies would have done after the tasks."""
        self._exit_stack.close()
        try:
            if have_run and self._commits:
                self._session.commit()
        finally:
            if self._closes:
                self._session.close()

    def _note_commit(self, _session: Session) -> None:
        self._commits = True

    def _close_later(self) -> None:
        self._closes = True
        self._session.rollback()
