"""Sends a request's statements through SQLAlchemy, in fewer round trips.

The event do_execute replaces only the driver's execute(), so SQLAlchemy still logs each statement, reports it to other
listeners and handles its errors. COMMIT keeps its own round trip, because a "commit" listener may still prevent it.

The session's first SAVEPOINT and its RELEASE often need not be sent. No event can cancel them before SQLAlchemy has
compiled them and created a cursor, so this module wraps the two methods of the dialect that execute them.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from sqlalchemy import Connection, Engine, event
from sqlalchemy.engine.default import DefaultDialect
from sqlalchemy.exc import DBAPIError

from .._core.guard.sqlalchemy import SqlAlchemyGuard, note_unsent
from .._database.drivers import SqlAlchemy
from .._database.round_trips import pipeline
from .._database.statements import ABORTED, IDLE, IN_TRANSACTION, Call, Row
from .._support.patches import patch
from ..errors import sqlstate
from .reservation import IN_FAILED_TRANSACTION

# SQLAlchemy's first savepoint on a connection. If it chooses another name, both statements are sent as usual.
_NAME = "sa_savepoint_1"
_SAVEPOINT = f"SAVEPOINT {_NAME}"
_RELEASE = f"RELEASE {_SAVEPOINT}"
_requests: dict[Connection, "RequestConnection"] = {}


class RequestConnection(SqlAlchemy):
    """The driver for a request's connection, which sends BEGIN, the reservation and SAVEPOINT together.

    The first call must be the reservation. Call `detach` before the connection is used for anything else.
    """

    def __init__(self, connection: Connection, guard: SqlAlchemyGuard, *, is_private: bool) -> None:
        """With `is_private`, the handler reaches the connection only after its session has begun a savepoint."""
        super().__init__(connection)
        self.guard, self.is_private = guard, is_private
        self._is_first_call = True
        self._reserve_call: Call | None = None
        self._row: Row | None = None
        self._has_savepoint = False
        """The latest statement has created the savepoint that the session is about to ask for."""
        _requests[connection] = self

    def detach(self) -> None:
        _requests.pop(self.connection, None)

    def send(self, call: Call) -> Any:
        """Runs a call through SQLAlchemy. `intercept` may take over the first one, and leaves its result in `_row`."""
        self._reserve_call = call if self._is_first_call else None
        self._is_first_call, self._row = False, None
        try:
            return super().send(call) or self._row
        finally:
            self._reserve_call = None

    def roll_back_reservation(self) -> None:
        """Ends a transaction in which the handler has not run. psycopg's rollback() would add DEALLOCATE ALL."""
        is_usable = not self.connection.closed and not self.connection.invalidated
        if is_usable and self.guard.status() != IDLE and pipeline.is_available(self.guard.driver_connection):
            with suppress(Exception):  # SQLAlchemy's own rollback follows, and discards a lost connection.
                self._run_pipeline(("ROLLBACK", ()))

    def can_skip(self, sql: str) -> bool:
        """Whether the session's first SAVEPOINT, or its RELEASE, need not be sent."""
        has_savepoint, self._has_savepoint = self._has_savepoint, False
        if sql == _SAVEPOINT:
            return has_savepoint
        # The first savepoint can stay open until COMMIT. Later ones are released, because each holds a lock.
        guard = self.guard
        is_intact = not guard.is_aborted and guard.status() == IN_TRANSACTION
        # If the handler has made the savepoint read-only, the response can be stored only after RELEASE. A function
        # can do that unnoticed, so RELEASE is skipped only after a write, which proves the opposite.
        return (
            self.is_private
            and is_intact
            and guard.history.last_non_read_was_write
            and not guard.settings.may_be_read_only
        )

    def commits_aborted_transaction(self) -> bool:
        """Whether a RELEASE stands for the session's COMMIT, which the server would turn into a rollback."""
        guard = self.guard
        if not guard.emulates_commits or not guard.session or not self._is_aborted():
            return False
        return len(guard.history.savepoint_names()) == 1 and not guard.session.get_nested_transaction()

    def _is_aborted(self) -> bool:
        """asyncpg hides that status, and its own errors have a SQLSTATE too, so after an error the server is asked."""
        if (status := self.guard.status()) != IN_TRANSACTION or not self.guard.is_aborted:
            return status == ABORTED
        try:
            with self.guard.paused():
                self.execute("SELECT 1")
        except DBAPIError as error:
            if sqlstate(error) != IN_FAILED_TRANSACTION:
                raise
            return True
        return False

    def intercept(self, sql: str, values: Any) -> bool:
        """Sends the reservation in a pipeline with the session's first SAVEPOINT. Returns False if it has not."""
        call, self._has_savepoint = self._reserve_call, False
        # No pipeline if a listener has changed the statement, or if it would skip another do_execute listener.
        if not call or (sql, values) != call.render("%s") or len(self.connection.dialect.dispatch.do_execute) > 1:
            return False
        if pipeline.can_replace_cursor(self.guard.driver_connection, values):
            savepoint = [(_SAVEPOINT, ())] if self.is_private else []
            self._row = self._run_pipeline(call.render("$n"), *savepoint)
            self._has_savepoint = self.is_private
            return True
        return False

    def _run_pipeline(self, *statements: pipeline.Statement) -> Row | None:
        """Sends the statements in one round trip, and returns the first row."""
        batch = pipeline.Batch(self.guard.driver_connection, *statements)
        if self.connection.dialect.is_async:
            row: Row | None = self.connection.connection.dbapi_connection.run_async(lambda _: batch.run_async())
            return row
        return batch.run()


def _send_or_skip(sql: str, execute: Callable[..., None], dialect: object, connection: Connection, name: str) -> None:
    if name != _NAME or not (request := _requests.get(connection)):
        execute(dialect, connection, name)
    elif request.can_skip(sql):
        note_unsent(connection, sql)
    else:
        connection.exec_driver_sql(sql)  # SQLAlchemy would compile its own statement each time.


def _release(execute: Callable[..., None], dialect: Any, connection: Connection, name: str) -> None:
    if (request := _requests.get(connection)) and request.commits_aborted_transaction():
        dialect.do_rollback_to_savepoint(connection, name)
    _send_or_skip(_RELEASE, execute, dialect, connection, name)


patch(DefaultDialect, "do_savepoint", partial(_send_or_skip, _SAVEPOINT))
patch(DefaultDialect, "do_release_savepoint", _release)


@event.listens_for(Engine, "do_execute")
def _execute(_cursor: object, sql: str, values: object, context: Any) -> bool:
    """Offers a statement to the connection's `RequestConnection`. True makes SQLAlchemy skip the driver's execute()."""
    request = _requests.get(context.root_connection) if context else None
    return request is not None and request.intercept(sql, values)
