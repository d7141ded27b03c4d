"""Watches the statements of a handler, and rejects those that do not fit the transaction of its key."""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple, NoReturn

from ..._database.drivers import untraced
from ..._database.exclusive import NO_HANDLER, current_guard
from ..._database.statements import IDLE, IN_TRANSACTION, literal
from ..._support.log import warn_once
from ...errors import ConfigurationError, Entry, UnavailableError, setup_error, sqlstate
from .statements import SESSION_LOCKS, Kind, Statement, parse

ENDS_TRANSACTION = "the handler committed or rolled back the transaction that holds its key; use a savepoint instead"
SECOND_CONNECTION = (
    "the handler wrote or locked rows on a second connection, which would commit without the key; use the connection "
    "or session that holds the key, or a separate engine or database alias for writes that may be repeated"
)
AFTER_THE_END = "the transaction that held the key has been rolled back, so this statement would commit without the key"
# The settings that decide which rows a statement sees or whether a write lasts. The second line matches those that an
# application defines: any name with a dot, unless its prefix belongs to a known extension.
_SENSITIVE = re.compile(
    r"role|session_authorization|row_security|search_path|session_replication_role|synchronous_commit"
    r"|(?!(auto_explain|citus|hnsw|idempotency|ivfflat|pg_\w+|plpgsql)\.)[\w$]+(\.[\w$]+)+"
)


def unsupported(problem: str, entry: Entry = "a-handler-cannot-run-in-the-transaction") -> ConfigurationError:
    """Returns the error for a handler that cannot run in the transaction of its key."""
    remedy = 'To run the handler unchanged and at most once, use mode="attempt" or, outside a route, attempt()'
    return setup_error(f"{problem}. {remedy}", entry)


class Work(NamedTuple):
    """Counts the successful statements that have not been rolled back."""

    writes: int = 0
    calls: int = 0
    """Statements that may have written."""


class Guard:
    """Tracks the writes, savepoints and settings of one transaction.

    Call `watch` once the key is reserved, then `before` and `after` or `failed` for each statement.

    A rejection is final: later statements raise it again, and so does `check`, so catching it commits nothing.
    """

    def __init__(self, is_record: bool = False) -> None:
        self.is_record = is_record
        """The handler is the `record` of `attempt`. The provider has acted, so a rejection would lose its response."""
        self._may_be_idle = is_record
        """An ORM sends BEGIN only with the first statement of `record`."""
        self.failure: Exception | None = None
        """The error that fails the request. Once it is set, the transaction must not commit."""
        self.route_name: str | None = None
        """Identifies the route in warnings. None for the callback of a core function."""
        self.is_watching = self.is_used = False
        """Whether statements are being checked, and whether the handler has sent one."""
        self.is_aborted = False
        """A statement has failed, and no savepoint has been rolled back since."""
        self.blocks_sql = False
        """After the rollback, the threads and tasks that the handler has left running cannot use its connection."""
        self.emulates_commits = False
        """Some commits of the handler only release a savepoint, so its local settings need checking."""
        self.may_be_read_only = False
        """The handler has used SET TRANSACTION, whose effect lasts until its savepoint is released."""
        self.has_just_written = False
        """The latest statement, apart from plain reads, is a write."""
        self.work = Work()
        self.called: set[str] = set()
        """The functions behind `work.calls`, and "" for a write without rows or an unknown command."""
        self.driver_connection: Any = None
        self.before_write: Callable[[], None] | None = None
        """Is called before a statement that a rollback would undo: a write, a lock, a setting or a function call."""
        self.before_lock: Callable[[], None] | None = None
        self._savepoints: list[tuple[str, Work]] = []
        """The open savepoints since the reservation, each with the work that precedes it."""
        self._transaction: object = None
        self._originals: dict[str | None, object] = {}
        """The values of settings before the handler changed them."""
        self._local: set[str | None] = set()
        """The local settings of the handler's current transaction. None stands for a computed name."""
        self._outliving: set[str | None] = set()
        """The local settings of its earlier transactions, which a real COMMIT would have reset."""
        self._reserving_role: object = None
        """The role that reserved the key. None until the handler changes the role."""

    def watch(self, driver_connection: object, execute: Callable[[str], Any] | None = None) -> None:
        """Starts watching a connection.

        `execute` returns the first row of a query on that connection. Only a route's guard needs it.
        """
        self.driver_connection, self._execute, self.is_watching = driver_connection, execute, True
        self.is_aborted, self.work, self._savepoints = False, Work(), []
        self._may_be_idle = self.is_record and self.status() == IDLE

    def enter(self) -> None:
        """Makes this the guard of the current context, until `leave`."""
        if (outer := current_guard.get()) is not self:
            # `leave` restores this value. A guard that has stopped watching is not restored.
            self._outer = outer if outer is NO_HANDLER or (isinstance(outer, Guard) and outer.is_watching) else None
            current_guard.set(self)

    def leave(self) -> None:
        if current_guard.get() is self:
            current_guard.set(self._outer)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Stops watching during the block, which runs the package's own statements."""
        was_watching, self.is_watching = self.is_watching, False
        try:
            yield
        finally:
            self.is_watching = was_watching

    def status(self) -> int | None:
        """Returns the driver's transaction status, or None if it has none. This costs no round trip."""
        connection = self.driver_connection
        if hasattr(connection, "is_in_transaction"):  # asyncpg
            return None if connection.is_closed() else IN_TRANSACTION if connection.is_in_transaction() else IDLE
        # psycopg's `info` creates two objects for each call. psycopg2 has no `pgconn`.
        source = getattr(connection, "pgconn", None) or getattr(connection, "info", None)
        return getattr(source, "transaction_status", None)

    def check(self) -> None:
        """Raises an earlier rejection, or records and raises a new one if the transaction has ended unnoticed."""
        if self.is_watching and not self.failure and not self._may_be_idle and self.status() == IDLE:
            self.reject_or_warn(ENDS_TRANSACTION)
        if self.failure:
            raise self.failure

    def reject(self, problem: str, entry: Entry = "a-handler-cannot-run-in-the-transaction") -> NoReturn:
        self.failure = self.failure or unsupported(problem, entry)
        raise self.failure

    def reject_or_warn(self, problem: str, entry: Entry = "a-handler-cannot-run-in-the-transaction") -> None:
        """Handles a problem that does not prevent `record` from completing its attempt."""
        if not self.is_record:
            self.reject(problem, entry)
        warn_once(problem, entry, prefix="in the record callback of attempt(): ")

    def before(self, sql: object, parameters: object, transaction: object = None) -> None:
        """Checks SQL that is about to run. Rejects it if it ends the transaction or would see a leftover setting.

        `transaction` identifies the transaction in which the statement would run without a key.
        """
        if not self.is_watching:
            return
        if transaction != self._transaction:
            self._transaction, self._outliving, self._local = transaction, self._outliving | self._local, set()
        for statement in self.parse(sql):
            if statement.kind in (Kind.RELEASE, Kind.ROLLBACK_TO):
                continue
            if statement.session_locks:
                self.note_session_lock(statement)
            self.check()
            self.is_used = True
            if statement.rolls_back and transaction:  # It would also undo the handler's earlier commits.
                self.reject(ENDS_TRANSACTION)
            if statement.kind is Kind.END:
                self.reject_or_warn(ENDS_TRANSACTION)
            if self.before_write and statement.kind not in (Kind.READ, Kind.SAVEPOINT):
                self.before_write()
                if not self.is_watching:  # The callback has given up the key, and detached this guard.
                    return
            if self.before_lock and statement.takes_lock:
                self.before_lock()
            self._note_settings(statement, parameters)
            if statement.kind not in (Kind.SET, Kind.SAVEPOINT):
                self._check_settings()

    def after(self, sql: object, row_count: int = -1) -> None:
        """Updates `work` and the stack of savepoints after SQL has succeeded. A `row_count` of -1 means unknown."""
        if not self.is_watching:
            return
        statements, self.is_aborted, self._may_be_idle = self.parse(sql), False, False
        for kind, savepoint, _, functions, *_ in statements:
            if kind is not Kind.READ:
                self.has_just_written = kind is Kind.WRITE
            if kind is Kind.SAVEPOINT:
                self._savepoints.append((savepoint, self.work))
            elif kind is Kind.RELEASE:
                del self._savepoints[max(self._position(savepoint), 0) :]
            elif kind is Kind.ROLLBACK_TO:
                del self._savepoints[self._position(savepoint) + 1 :]
                if not self._savepoints and not self.is_record:
                    self.reservation_undone()
                self.work = self._savepoints[-1][1] if self._savepoints else Work()
            # A write that reports no rows counts only as a possible write. One count cannot describe several commands.
            elif kind is Kind.WRITE and (row_count or len(statements) > 1):
                self.work = self.work._replace(writes=self.work.writes + 1)
            elif kind in (Kind.WRITE, Kind.CALL):
                self.work = self.work._replace(calls=self.work.calls + 1)
                self.called.update(functions or [""])

    def restart(self, execute: Callable[[str], object], open_savepoints: Sequence[str] = ()) -> str | None:
        """Undoes the reservation and all later work, but keeps a transaction with the same savepoints open.

        Returns the last of `open_savepoints` that precedes the reservation, or None if it has replaced the transaction.
        """
        self.before_write, self.is_aborted, self.work = None, False, Work()
        self._savepoints = [(name, Work()) for name, _ in self._savepoints]
        base = next((name for name in reversed(open_savepoints) if self._position(name) < 0), None)
        with self.paused():
            execute(f'ROLLBACK TO "{base}"' if base else "ROLLBACK AND CHAIN")
            for name, _ in self._savepoints:
                execute(f'SAVEPOINT "{name}"')
        return base

    @contextmanager
    def in_reserving_role(self, set_role: Callable[[str], object]) -> Iterator[None]:
        """Suspends a role that the handler has set. COMMIT needs that role again, for deferred triggers."""
        if self._reserving_role is None or (role := self._setting("role")) == self._reserving_role:
            yield
            return
        set_role(str(self._reserving_role))
        yield
        set_role(str(role))

    def note_session_lock(self, statement: Statement) -> None:
        """Is called before the handler takes or releases a session-level advisory lock."""
        if statement.session_locks & SESSION_LOCKS:
            warn_once(
                "the handler took a session-level advisory lock in the request's transaction; if it unlocks before the "
                "request commits, the next holder does not see its writes; use pg_advisory_xact_lock instead, "
                "in one explicit transaction with the check and the write",
                "a-lock-ends-before-the-commit",
                prefix=f"{self.route_name or 'in a callback'}: ",
            )

    def reservation_undone(self) -> None:
        """Fails the request, because the application has rolled back to a savepoint that precedes the reservation."""
        self.failure = self.failure or unsupported(ENDS_TRANSACTION)

    def failed(self, error: BaseException) -> None:
        """Records a statement's error. A serialization failure fails the request even if the handler catches it."""
        self.is_aborted = self.is_aborted or bool(sqlstate(error))
        if self.is_record and not self._transaction:  # It may ignore the failure of a savepoint.
            return
        # A savepoint keeps the snapshot, so the handler's retry would fail in the same way, indefinitely.
        if self.is_watching and not self.failure and sqlstate(error) == "40001":
            self.failure = UnavailableError("the transaction could not be serialized; retry with the same key")
            self.failure.__cause__ = error

    def writes_or_locks(self, sql: object) -> bool:
        """Whether a second connection must not run the statement. Its locks could also wait for ours indefinitely."""
        return any(statement.kind in (Kind.WRITE, Kind.LOCK) for statement in self.parse(sql))

    def parse(self, sql: Any) -> tuple[Statement, ...]:
        if hasattr(sql, "as_string"):
            sql = sql.as_string(untraced(self.driver_connection))
        return parse(sql.decode("latin-1") if isinstance(sql, bytes) else str(sql))

    def _position(self, savepoint: str) -> int:
        """Returns the index of the latest savepoint with the name, or -1 if that precedes the reservation."""
        indexes = reversed(range(len(self._savepoints)))
        return next((index for index in indexes if self._savepoints[index][0] == savepoint), -1)

    def _note_settings(self, statement: Statement, parameters: object) -> None:
        """Records the settings that a statement is about to change, for `_check_settings` and `in_reserving_role`."""
        for name, is_local in statement.changed_settings(parameters):
            if name == "role" and self.route_name and self._reserving_role is None:
                self._reserving_role = self._originals[name] = self._setting(name)
            if not self.emulates_commits:
                continue
            # None is a computed name, which could be any setting, and "transaction" stands for SET TRANSACTION.
            self.may_be_read_only |= name in (None, "transaction", "transaction_read_only")
            if not is_local:  # A session-level value would also outlive a real COMMIT.
                if name:
                    self._outliving.discard(name)
                    self._local.discard(name)
                    self._originals.pop(name, None)
            elif name is None or _SENSITIVE.fullmatch(name):
                # After this query, `record` could no longer choose an isolation level.
                if name and name not in self._originals and not self.is_record:
                    self._originals[name] = self._setting(name)
                self._local.add(name)

    def _check_settings(self) -> None:
        """Rejects a statement that would see a local setting of a transaction that the handler has committed."""
        for name in self._outliving - self._local:
            if name is None or self.is_record or self._setting(name) != self._originals[name]:
                self.reject_or_warn(
                    f"the transaction-local setting {name or 'of a set_config() call'} would outlive the handler's "
                    "commit, which only releases a savepoint; set it in each transaction, or reset it before committing"
                )
            self._outliving.discard(name)  # It has its original value again, or has been reported.

    def _setting(self, name: str) -> object:
        assert self._execute
        with self.paused():
            return self._execute(f"SELECT pg_catalog.current_setting({literal(name)}, true)")[0] or ""


def report_shared_pool(route: str) -> None:
    warn_once(
        f"{route}: the request took another connection from the pool that holds its transaction, so concurrent "
        "requests can exhaust the pool and wait for each other; use the request's connection, a separate pool, or "
        'mode="attempt"',
        "concurrent-requests-can-stall",
    )
