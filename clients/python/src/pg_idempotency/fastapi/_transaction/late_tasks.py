"""Runs background tasks after the real COMMIT, which FastAPI would run before the dependencies have committed."""

from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack
from contextvars import Context, copy_context

from sqlalchemy.orm import Session
from starlette.types import Scope

from ..._core.guard.session_events import listen
from ..._database.exclusive import current_guard
from ..._support.private_names import upload_closers
from ..._support.replaced import enter_until, replaced


class LateTasks:
    """Preserves what a task would have found: the session, its loaded objects, the uploads and context variables."""

    def __init__(self, session: Session, scope: Scope) -> None:
        self._session, self._scope, self._context = session, scope, Context()
        self._exit_stack, self._until_tasks = ExitStack(), ExitStack()
        self.uploads = AsyncExitStack()
        self.tasks: list[Callable[[], Awaitable[None]]] = []
        self._commits = self._closes = False

    def add(self, task: Callable[[], Awaitable[None]]) -> None:
        if not self.tasks:
            self._context, self.uploads = copy_context(), upload_closers(self._scope).pop_all()
            self._exit_stack.enter_context(self._until_tasks)
            enter_until(self._until_tasks, replaced(self._session, "expire_on_commit", False))
            enter_until(self._exit_stack, replaced(self._session, "close", self._close_later))
            listen(self._session, "after_commit", self._note_commit, self._exit_stack)
        self.tasks.append(task)

    async def run(self) -> None:
        self._until_tasks.close()
        with ExitStack() as variables:
            for variable, value in self._context.items():
                if variable is not current_guard:  # The request's transaction has ended.
                    variables.callback(variable.reset, variable.set(value))
            for task in self.tasks:
                await task()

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
        # Unlike rollback(), this does not expire the objects.
        while transaction := self._session.get_nested_transaction() or self._session.get_transaction():
            transaction.close()
