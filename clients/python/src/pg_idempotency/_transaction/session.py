"""Runs an application's SQLAlchemy session in the reservation's transaction."""

from contextlib import ExitStack, suppress
from contextvars import ContextVar
from functools import partial
from threading import Thread, current_thread

from sqlalchemy import Connection, Engine, Transaction
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session, SessionTransaction, SessionTransactionOrigin

from .._core.guard.rules import Work, unsupported
from .._core.guard.sqlalchemy import SqlAlchemyGuard
from .._database.statements import ACTIVE, AWAIT_DURABILITY
from .._http.events import Report
from .._http.route import Route
from .._http.status import is_redirect, is_success
from .._http.stored import Response
from .._legacy.routes import keeps_writes_after, warn_of_implicit_commit
from ..errors import ConfigurationError, UnavailableError, sqlstate
from .after_commit import DEFERRED, Callback, defer_callbacks, has_callbacks, run_callbacks
from .reservation import IN_FAILED_TRANSACTION, Reservation
from .round_trips import RequestConnection
from .session_binding import Binding
from .session_events import listen
from .session_objects import commit_without_expiring, has_unflushed
from .session_stage import Stage
from .stalls import check_gevent

_handling: ContextVar[object] = ContextVar("pg_idempotency_handling", default=None)
"""The `_identity` of the reservation whose exception the current context is handling."""


class SessionReservation(Reservation):
    """Call `begin`, then `finish` if it returned None, and always `close`. Call `run_after_commit` before responding.

    If the reservation is still open after `finish`, hold the response, and call `finish_held` after the clean-up.
    """

    transaction: Transaction | SessionTransaction
    database: RequestConnection
    guard: SqlAlchemyGuard

    def __init__(self, session: Session, route: Route, report: Report, name: str, *, joins_block: bool = True) -> None:
        """`joins_block` is False if a "with session.begin()" block ends before the response is known."""
        super().__init__(route, report, name)
        self.session, self.bind = session, session.get_bind()
        self.exit_stack, self._listeners = ExitStack(), ExitStack()
        # In a "with session.begin()" block the handler does not commit, so no savepoint is needed.
        current = session.get_transaction()
        self.block = current if joins_block and current and current.origin is SessionTransactionOrigin.BEGIN else None
        self.owns_transaction = False
        """Whether this object sends COMMIT. Otherwise, the application commits an enclosing transaction."""
        self._stage = Stage.CONNECTING
        self.committing_thread: Thread | None = None
        """The thread of the application's latest commit that only released a savepoint."""
        self._binding: Binding | None = None
        self.callbacks: list[Callback] = []
        self.guard = SqlAlchemyGuard(session, session.get_transaction)
        self._committed_work = Work()
        self._identity = object()
        self.held: Response | None = None
        self._uncommitted: SessionTransaction | None = None

    def can_end_in_this_thread(self) -> bool:
        """Whether the handler has committed everything in this thread, so that COMMIT here needs no further locks."""
        return self.is_open and self.committing_thread is current_thread() and not has_unflushed(self.session)

    def begin(self, request: dict[str, str], accept_encoding: str | None) -> Response | None:
        """Begins or joins a transaction, and reserves the key. Returns the stored response if the key has one."""
        self.guard.check()  # The request may have been canceled while this call waited for a thread.
        self.is_open = True
        try:
            if self.block:
                self.connection, self.transaction = self.session.connection(), self.block
            else:
                binding = self._binding = Binding(self.session, self.guard, self.exit_stack, flush=self.route.is_legacy)
                self.connection, self.transaction = binding.connection, binding.transaction
        except OSError as error:  # asyncpg raises these unwrapped.
            raise UnavailableError("could not connect to the database") from error
        self.owns_transaction = self.transaction is self.connection.get_transaction()
        # Without a key, a session that joins the application's transaction needs no commit() of its own to keep its
        # flushed work, unless it joins through a savepoint. `Binding.join` changes this option, so it is read first.
        self._flush_is_commit = not self.owns_transaction and self.session.join_transaction_mode != "create_savepoint"
        if self.route.keep_committed_writes and self.owns_transaction and self.bind is self.connection:
            raise ConfigurationError(
                "keep_committed_writes needs a session that is bound to an engine, "
                "because the application closes a connection before the response to an exception is known"
            )
        is_private = isinstance(self.bind, Engine) and self.owns_transaction
        self.database = RequestConnection(self.connection, self.guard, is_private=is_private)
        self.exit_stack.callback(self.database.detach)
        self._stage = Stage.RESERVING
        self.guard.driver_connection = self.connection.connection.driver_connection
        if replay := self.reserve(request, accept_encoding):
            if self.route.durable_replays:
                self._await_durability()
            return replay
        self._stage = Stage.HANDLING
        self.guard.emulates_commits = self.owns_transaction
        self.guard.permit_rollback, self.guard.permit_outside_write = self._permit_rollback, self._permit_outside_write
        self.guard.attach(self.connection)
        check_gevent(self.name, self.guard.driver_connection)
        if self._binding:
            self._binding.join()
        self.guard.has_statements = False
        self.session.info[DEFERRED] = self._deferred_callbacks = list[Callback]()
        self.exit_stack.callback(self.session.info.pop, DEFERRED)
        listen(self.session, "after_commit", self._note_commit, self._listeners)
        listen(self.session, "after_transaction_end", self._commit_before_close, self._listeners)
        return None

    def note_exception(self) -> None:
        """Notes an exception, and marks the current context, but not the handler's threads, as handling it."""
        self.raised = True
        _handling.set(self._identity)

    def fail(self, error: Exception, status: int | None) -> None:
        """Rolls back after an exception, unless its response could keep writes. `status` is None if not yet known."""
        if not self.is_open:
            return
        status = status or (500 if isinstance(error, SQLAlchemyError) else None)
        is_error = bool(status and not is_success(status))
        self.raised = True
        if self.block and is_error:
            self.close()
        elif is_error and isinstance(self.bind, Connection) and not self.route.keep_committed_writes:
            # Ends now, because the application may close its connection before the response is known.
            if self.owns_transaction:
                with suppress(SQLAlchemyError):
                    self.drop_uncommitted_work()
                    self.note_discarded_writes()
            self.close()
        elif not self.block:
            if self.owns_transaction and not self.route.keep_committed_writes:
                has_uncommitted = has_unflushed(self.session) or self.guard.work != self._committed_work
                uncommitted = self.session.get_transaction() if has_uncommitted else None
                self.guard.before_write = partial(self._free_key, uncommitted)
            if status or not has_unflushed(self.session):  # Otherwise the clean-up may yet commit unflushed changes.
                self.close_unless_written(status)
        self.guard.rejects_late_sql = True

    def finish(self, response: Response, *, cleanup_may_write: bool = False) -> None:
        """Stores the response and commits, if the rules allow it.

        With `cleanup_may_write`, the response can be held even if the session has nothing to commit yet.
        """
        self.guard.before_write = None
        try:
            if self.has_failed(response):
                self.matches_response = True
            elif self.is_open and self.transaction.is_active:
                self.guard.check()
                self._commit_or_hold(response, cleanup_may_write)
        except BaseException:
            self.held = None
            raise
        finally:
            if not self.held:
                self.close()
        if not self.held:
            self.check_status(response.status)

    def finish_held(self, *, cleanup_is_over: bool = True) -> None:
        """Commits after the application's clean-up, or confirms that the application has committed."""
        response, self.held = self.held, None
        if not response:
            return
        try:
            if self.is_open and self._stage is not Stage.STORED:
                self.guard.check()
                self._reject_uncommitted_writes(response, cleanup_is_over)
                self._commit(response, commits_session=False)
            if self.is_open and self._stage is Stage.STORED and not self.matches_response:
                self._confirm_outer_commit(response)
        finally:
            self.held = None
            self.close()
        self.check_status(response.status)

    def run_after_commit(self) -> None:
        run_callbacks(self.callbacks)

    def close(self) -> None:
        """Rolls back unless committed, and returns the session to its engine for background tasks."""
        self._listeners.close()
        if self.is_open:
            self._detach()
            ends_whole_transaction = self.owns_transaction or (isinstance(self.bind, Engine) and bool(self.block))
            # The server rolls back the transaction of a lost connection.
            with suppress(SQLAlchemyError), self.exit_stack:
                if self._stage is Stage.RESERVING and ends_whole_transaction:
                    self.database.roll_back_reservation()
                has_committed = self._stage is Stage.STORED and self.matches_response
                if not has_committed:
                    self.session.rollback()

    def interrupt(self) -> None:
        """Cancels a statement of another thread, for which the rollback would otherwise wait."""
        driver = self.guard.driver_connection
        # Once the application has closed the connection, the pool may have given it to another request.
        if not self.is_open or driver is None or self.connection.closed:
            return
        # psycopg 3's lock is checked too, because libpq reports ACTIVE only some time after sending the statement.
        lock = getattr(driver, "lock", None)
        if self.guard.status() == ACTIVE or (lock and lock.locked()):
            with suppress(Exception):
                driver.cancel()

    def committed_work(self) -> Work:
        return self.guard.work if self.block else self._committed_work

    def drop_uncommitted_work(self) -> None:
        self.session.rollback()

    def _detach(self) -> None:
        """Marks the reservation as closed, and stops watching the connection."""
        self.is_open = False
        self.lost_writes = self.owns_transaction and any(self._committed_work)
        self.guard.detach()

    def _free_key(self, uncommitted: SessionTransaction | None) -> None:
        """Rolls back the request, so that an error handler's write commits as it does without a key.

        Does nothing for a write in `uncommitted`, whose commit would include the handler's writes without the key.
        """
        is_separate = _handling.get() is self._identity and self.session.get_transaction() is not uncommitted
        if is_separate and self._binding and self._binding.hand_over():
            self.note_discarded_writes()
            self._detach()
            self.guard.leave()
            with self.exit_stack:
                self.guard.undo_reservation(self.database.execute)

    def _note_commit(self, session: Session) -> None:
        """Listens to the session's commits, and counts the work so far as committed. Ignores begin_nested()."""
        if not session.get_nested_transaction():
            self._committed_work = self.guard.work
            self.committing_thread = current_thread() if self.owns_transaction else None
            self.guard.called_functions.clear()
            if session.get_transaction() is self._uncommitted:
                self._uncommitted = None

    def _permit_rollback(self) -> bool:
        """Permits the application's rollback after an exception or while the response is held, and stops the guard."""
        if not (self.raised or self.held):
            return False
        self.guard.is_watching = False
        return True

    def _permit_outside_write(self) -> bool:
        """Permits a write on a second connection only for an error handler, and may first roll back the request."""
        if not self.raised or _handling.get() is not self._identity:
            return False
        if not self.route.keep_committed_writes:
            self.close()  # An error handler's own session could wait for our locks indefinitely.
        return True

    def _commit_or_hold(self, response: Response, cleanup_may_write: bool) -> None:
        """Commits now, or holds the response if the application's clean-up may still write or commit."""
        session, status = self.session, response.status
        has_changes = has_unflushed(session)
        has_written = has_changes or self.guard.work.writes > self._committed_work.writes

        def awaits_commit() -> bool:
            return has_written or has_callbacks(session) or self._may_have_written()

        is_flushed_for_commit = self._flush_is_commit and not has_changes and not self.raised
        if self.block or is_flushed_for_commit:
            # The work is already part of a transaction that the application commits.
            must_hold = False
        elif not self.route.is_legacy or (self.raised and is_success(status)):
            must_hold = awaits_commit() or (cleanup_may_write and isinstance(self.bind, Engine))
        else:
            # A route without a mode commits the session itself after a success.
            keeps_writes = keeps_writes_after(self.route, status)
            must_hold = keeps_writes and isinstance(self.bind, Engine) and (cleanup_may_write or awaits_commit())
            if has_written and is_success(status):
                warn_of_implicit_commit(self.name)
        if must_hold and self.may_store(status) and self._is_usable():
            self.held, self._uncommitted = response, session.get_transaction() if has_written else None
        else:
            self._commit(response, commits_session=is_success(status) and not self.raised)
        # Background tasks may now write through their own sessions, unless the handler has committed work. Its locks
        # last until the real COMMIT, which a held response delays until after those tasks, so they could deadlock.
        self.guard.rejects_pool_writes = self.owns_transaction and any(self._committed_work)

    def _may_have_written(self) -> bool:
        """Whether a statement since the last commit may have written. An aborted transaction assumes so."""
        return self.guard.work != self._committed_work and (not self._is_usable() or self._may_have_called_volatile())

    def _is_usable(self) -> bool:
        return self.session.is_active and not self.guard.is_aborted

    def _commit_before_close(self, _session: Session, transaction: SessionTransaction) -> None:
        """Commits a held response when the session's transaction ends, before the application closes its connection."""
        is_unfinished = self.is_open and self._stage is not Stage.STORED
        if is_unfinished and not transaction.parent and self.held and isinstance(self.bind, Connection):
            response, self.held = self.held, None
            defer_callbacks(self.session, transaction)
            try:
                self._reject_uncommitted_writes(response, cleanup_is_over=True)
                self._commit(response, commits_session=False)
            except Exception as error:
                self.guard.failure = error
            self.held = response

    def _reject_uncommitted_writes(self, response: Response, cleanup_is_over: bool) -> None:
        """Rejects a success whose writes the application has not committed. A redirect may discard them on purpose."""
        if not self._uncommitted or self.raised or not is_success(response.status):
            return
        # If the clean-up has left the session's transaction open, middleware may yet commit it.
        may_commit_without_key = (self._uncommitted.is_active and cleanup_is_over) or self._flush_is_commit
        if not is_redirect(response.status) or may_commit_without_key:
            raise unsupported(
                f"the handler returned status {response.status} with writes that the application had not committed by "
                "the end of the request; call commit() or rollback() in the handler, a dependency or a teardown"
            )

    def _commit(self, response: Response, *, commits_session: bool) -> None:
        """Stores the response and commits, if the rules allow it. Otherwise, leaves the rollback to `close`.

        `commits_session` keeps the session's uncommitted work. If the application sends COMMIT, the response is held.
        """
        self.guard.check()
        if not self.transaction.is_active:
            return
        if not self._end_session_work(commits_session):
            if self.block or (is_success(response.status) and not self.raised):
                return
            # The handler's earlier commits are intact, so this is like an exception after them.
            self.raised = True
            self.session.rollback()
        if not self.try_store(response):
            return
        self._stage = Stage.STORED
        self.guard.may_commit = True
        if not self.block:
            self._commit_transaction()
        if self.owns_transaction:
            self._note_completion()
        else:
            self.held = response
            if not self.block:
                self.exit_stack.close()  # The session's later work belongs to the application's transaction.

    def _note_completion(self) -> None:
        """Notes that the request has committed, which makes its after_commit callbacks due."""
        self.matches_response = True
        self.callbacks = self._deferred_callbacks
        self.report.outcome = "executed"

    def _commit_transaction(self) -> None:
        try:
            self.transaction.commit()
        except Exception as error:
            self.explain_failed_commit(error)
            raise

    def _confirm_outer_commit(self, response: Response) -> None:
        """Commits the application's block if it is still open, and checks that the stored response has survived."""
        if self.block and self.block.is_active:  # Middleware has begun it, and would commit after the response.
            self._commit_transaction()
        self.guard.check()
        # A transaction that is still watched belongs to a test fixture, and counts as committed.
        if self.guard.has_committed or self.guard.is_watching:
            self._note_completion()
        elif is_success(response.status):
            raise unsupported("the application did not commit the transaction that it had begun for the request")

    def _await_durability(self) -> None:
        """Commits a WAL message, which waits until the response that is about to be replayed is durable."""
        self.database.execute(AWAIT_DURABILITY.inline())
        self.transaction.commit()
        if self.connection.in_transaction():  # The application will roll back, so another connection commits.
            with self.connection.engine.begin() as other:
                other.exec_driver_sql(AWAIT_DURABILITY.inline())

    def _end_session_work(self, commits: bool) -> bool:
        """Flushes, commits or rolls back the session's remaining work. Returns False if its transaction is aborted."""
        if not self._is_usable():
            return False
        try:
            if self.block:
                self.session.flush()
            elif commits:
                commit_without_expiring(self.session)
            else:
                self.session.rollback()
        except Exception as error:
            if sqlstate(error) != IN_FAILED_TRANSACTION:
                raise
            return False
        return True
