"""Holds the key's atomic block among those of the application, and undoes the view's work in it."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import Enum, auto
from functools import partial

from django.db import Error, connections, transaction

from ..._core.guard.work import Work
from ..._database.drivers import Django
from ..._database.statements import ABORTED, IDLE
from ..._http.events import Report
from ..._http.route import Route
from ..._support.replaced import enter_until
from ..._transaction.reservation import Reservation
from ...errors import UnavailableError
from .autocommit import ViewGuard
from .blocks import Exit, KeyBlock, application_blocks
from .callbacks import Callbacks


class Stage(Enum):
    """How far a request has come."""

    BETWEEN_RUNS = auto()
    """The view is not running, and the response is not final, so a retry decorator may call the view again."""
    RUNNING = auto()
    """The view is running, so any adapter that is called now is an inner one."""
    FINISHED = auto()
    """The response is final. Another call of the view begins a new exchange."""


class ViewTransaction(Reservation):
    """The transaction of an `Exchange`. It has one block at a time, and opens another after an outer rollback."""

    database: Django
    guard: ViewGuard
    _block: KeyBlock
    _callbacks: Callbacks
    _has_failed_statement: bool
    """A statement of the application had aborted the transaction at the last `_note_failed_statement`."""

    def __init__(self, route: Route, report: Report, name: str, using: str) -> None:
        super().__init__(route, report, name)
        self.using, self.connection = using, connections[using]
        self.database = Django(self.connection)
        self.guard, self.guard_stack = ViewGuard(self.connection), ExitStack()
        self.stage = Stage.BETWEEN_RUNS
        self.has_outer_block = False
        """A block of the application encloses the key's, and has not exited."""
        self.in_request_transaction = False
        """There is an outer block, and the database has ATOMIC_REQUESTS."""
        self.is_key_freed = False
        """The key and the view's work are undone. The transaction has only the writes of error handlers."""

    def close(self) -> None:
        self._roll_back()
        self.guard_stack.close()
        self.guard.retry_unlocks()

    @contextmanager
    def new_transaction(self) -> Iterator[Django]:
        with transaction.atomic(self.using):
            yield self.database

    def has_callbacks(self) -> bool:
        return bool(self._callbacks)

    def has_written(self) -> bool:
        """In a TestCase, the server also reports the writes of fixtures, so the guard must have seen one too."""
        return super().has_written() and (not self._is_in_test() or self.includes_writes(self.guard.history.work))

    def durable_work(self) -> Work:
        """An aborted outer block would roll back all of it."""
        return Work() if self.has_outer_block and self._is_aborted() else self.guard.history.work

    def is_in_application_block(self) -> bool:
        """Unlike `has_outer_block`, this is False directly inside the block of another request's key."""
        return self.is_open and any(not isinstance(each, KeyBlock) for each in self._block.outer_blocks()[-1:])

    def _is_in_test(self) -> bool:
        """blocks() omits the blocks of a TestCase, so the lists differ inside a test's transaction."""
        return self.database.blocks() != self.connection.atomic_blocks

    def _open_block(self) -> None:
        connection, outer_blocks = self.connection, len(application_blocks(self.connection))
        self._note_outer_block(exists=outer_blocks > 0)
        # A block of the application inside that of ATOMIC_REQUESTS needs our savepoint for its own rollback.
        needs_savepoint = not self.in_request_transaction or outer_blocks > 1
        self._block = KeyBlock(connection, self._exit_outer_block, savepoint=needs_savepoint)
        self.is_open, self._callbacks, self._has_failed_statement = True, Callbacks(connection), False
        self.guard.driver_connection = connection.connection
        self.guard.history.clear()
        self.guard.emulated_transaction = partial(_emulated_transaction, self._block)
        has_work = not needs_savepoint and (self.guard.status() != IDLE or connection.run_on_commit)
        can_keep_work = has_work and not self.guard.must_roll_back()
        self.guard.history.base_savepoint = connection.savepoint() if can_keep_work else None

    def _note_outer_block(self, *, exists: bool) -> None:
        self.has_outer_block = exists
        self.in_request_transaction = exists and self.connection.settings_dict["ATOMIC_REQUESTS"]
        self.guard.emulates_commits = not self.in_request_transaction

    def _watch(self) -> None:
        self.guard.on_rollback = self._note_rollback
        enter_until(self.guard_stack, self.guard)
        self.guard.enter()
        self.guard_stack.callback(self.guard.leave)
        if self._autocommits():
            self.guard.emulate_autocommit(follows_block=False)
        else:
            self.guard.keep_earlier_savepoints()

    def _exit_outer_block(self, end: Exit, has_raised: bool) -> None:
        """A block around the decorator that succeeds commits only with the key. One that fails rolls back at once."""
        if has_raised or self.guard.must_roll_back():
            # A success must not hide the rollback that a caught error causes.
            # The mark is ours if an inner block has already ended that way.
            is_hidden = not (has_raised or self.raised) and (self.lost_writes or not self.connection.needs_rollback)
            self._restart(end)
            self.raised, self.lost_writes = not is_hidden, is_hidden
            return
        if not self.raised:  # That block relies on the view's work, so a rollback must undo both.
            self._block.forget_savepoints()
            self.guard.history.base_savepoint = None
            self._callbacks.extend_to_last_savepoint()
        self._block.postpone(end)
        self._note_outer_block(exists=bool(self._block.outer_blocks()))
        if self.guard.is_watching and self._autocommits():
            self.guard.emulate_autocommit(follows_block=True)

    def _restart(self, failed_block: Exit | None) -> None:
        """Ends the key's block, and any failed one around it. A new block then holds the writes of error handlers."""
        connection = self.connection
        self.guard_stack.close()
        self.guard.before_write = None
        self.guard.error_writes.stop()
        # No writes are lost, because they would roll back without a key too.
        self.is_open = self.lost_writes = self.lost_commits = False
        self.raised = self.guard.may_retry = True
        # After its own rollback, the application may handle a serialization failure, but not a rejection.
        if isinstance(self.guard.failure, UnavailableError):
            self.guard.failure = None
        self._block.discard()
        connection.needs_rollback, level = False, None
        try:
            if failed_block:
                if len(connection.atomic_blocks) == 1 and connection.commit_on_exit:
                    level = _roll_back_and_get_level(self.database)
                connection.needs_rollback = True
                failed_block()
        finally:
            # After a rejection, ours would only fail later writes, unless a remaining block must roll back with it.
            needs_block = not self.guard.failure or application_blocks(connection)
            if needs_block and connection.connection and not connection.closed_in_transaction:
                with suppress(Error):  # The application's next statement reports a lost connection.
                    self._open_block()
                    # The next run's block is only a savepoint, so it could not set the level. SET takes no snapshot.
                    if level:
                        self.database.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
                    elif self.guard.status() == IDLE:  # Django has reconnected, and the guard expects a transaction.
                        self.database.execute("SHOW transaction_isolation")
                    self._watch()
            self.is_key_freed = self.is_open

    def _note_rollback(self) -> bool:
        """The application has rolled back to an earlier savepoint, so later writes are those of an error handler."""
        # If another block is innermost, the rollback has broken it, or one around the decorator has ended unseen.
        if self.stage is Stage.RUNNING or not self._block.is_innermost():
            return False
        self._restart(None)
        return True

    def _note_failed_statement(self) -> None:
        """Call this before the package's own statements, because they can abort the transaction too."""
        self._has_failed_statement = self.guard.is_aborted

    def _is_aborted(self) -> bool:
        return self.guard.is_aborted or bool(self.connection.needs_rollback)

    def _autocommits(self) -> bool:
        """`commit_on_exit` is false if the application has turned autocommit mode off."""
        return not self.has_outer_block and bool(self.connection.commit_on_exit)

    def _free_key(self) -> None:
        """Undoes the reservation and the view's work, but keeps the atomic blocks open for an error handler.

        The error handler's writes, such as an audit row, can then commit as they do without a key.
        """
        connection, work, is_aborted = self.connection, self.durable_work(), self._is_aborted()
        had_callbacks, connection.needs_rollback = self._callbacks.drop_those_of_view(), False
        self.lost_writes |= had_callbacks or any(self.guard.history.work)
        try:
            self.lost_commits = not (is_aborted or self.has_outer_block) and (had_callbacks or self.has_written())
            self.guard.undo_reservation(self.database.execute, connection.savepoint_ids)
            self.lost_commits |= is_aborted and self.includes_writes(work)
        except Error:  # The connection is lost.
            self._roll_back(keeps_error_writes=False)
            self.lost_commits = not self.has_outer_block and bool(work.writes or work.calls)
            return
        self.is_key_freed = True

    def _roll_back(self, *, keeps_error_writes: bool = True) -> None:
        """Ends the block without the key. After `_free_key`, it has only an error handler's writes, which commit."""
        self.guard.find_unseen_writes()
        self.guard.error_writes.counts_rows = False
        if self.is_open and keeps_error_writes and not self.guard.failure:
            if self.durable_work().error_writes:
                self._repeat_error_writes()
            elif not self.is_key_freed and not (self.has_outer_block and self._is_aborted()):
                # With a base savepoint, our block has none, so its rollback would include the block that waits for it.
                has_waiting_work = self.guard.history.base_savepoint and not self.has_outer_block
                if has_waiting_work or self._callbacks.of_error_handlers():
                    self._free_key()
        if self.is_open:
            work, is_aborted, is_undone = self.durable_work(), self._is_aborted(), not self.is_key_freed
            self.guard.is_watching = False
            # Writes in an aborted outer block are not lost, because they would also roll back without a key.
            if any(self.guard.history.work) and is_undone and not (self.has_outer_block and is_aborted):
                self.lost_writes = True
            # The server rolls back the transaction of a lost connection.
            with self._keeping_outer_block_failed(), suppress(Error):
                self._end_block(commit=self.is_key_freed and not is_aborted and not self.guard.failure)
            if is_undone and not self.has_outer_block and not self.matches_response:
                self.lost_commits = True
                with suppress(Error):
                    self.lost_commits = self.includes_writes(work)
            self.is_key_freed = False

    @contextmanager
    def _keeping_outer_block_failed(self) -> Iterator[None]:
        """Ends our block without rescuing the application's from a rollback mark or a failed statement."""
        is_marked, stays_aborted = self.connection.needs_rollback, False
        if self._block.is_innermost() and self.is_in_application_block():
            stays_aborted = self._has_failed_statement and self.guard.status() == ABORTED
            if is_marked or stays_aborted:
                self._block.forget_savepoints()
        if stays_aborted:
            self._callbacks.drop_those_of_view()
        yield
        if stays_aborted:
            self.connection.needs_rollback = is_marked  # A new mark would make savepoint_rollback() fail.

    def _repeat_error_writes(self) -> None:
        """Frees the key, and commits the statements and on_commit callbacks of error handlers that this has undone."""
        work = self.durable_work()

        def repeat() -> None:
            self._free_key()
            hooks = self._callbacks.take()  # They must not run without those statements.
            with self.new_transaction(), self.connection.cursor() as cursor:
                for sql, parameters, many in work.error_writes:
                    (cursor.executemany if many else cursor.execute)(sql, parameters)
                self.connection.check_constraints()
                for _, callback, robust in hooks:
                    self.connection.on_commit(callback, robust)

        with self.guard.paused():
            self.repeat_error_writes(work, repeat)

    def _end_block(self, *, commit: bool) -> None:
        self.is_open = False
        self._block.end(commit=commit)


def _emulated_transaction(block: KeyBlock) -> object:
    """Returns an object that identifies the transaction in which the next statement would run without a key."""
    return blocks[0] if len(block.connection.atomic_blocks) > 1 and (blocks := block.other_blocks()) else object()


def _roll_back_and_get_level(database: Django) -> str | None:
    """Returns the transaction's isolation level, even if it is aborted. None if the connection is lost."""
    with suppress(Error):
        database.execute("ROLLBACK AND CHAIN")
        return str(database.execute("SHOW transaction_isolation")[0])
    return None
