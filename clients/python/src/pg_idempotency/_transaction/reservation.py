"""Decides whether a protected request commits. Subclasses provide the transaction."""

from abc import ABC, abstractmethod
from contextlib import suppress

from .._core.guard.rules import Guard, Work, unsupported
from .._database.drivers import Driver
from .._database.statements import Call, Result, literal, text
from .._http.events import Report
from .._http.route import Route
from .._http.status import is_server_error, is_success
from .._http.stored import Response, declared_length
from .._support.log import has_warned, warn_once
from ..errors import (
    InvalidArgumentError,
    ResponseNotStoredError,
    TransientStatusError,
    WrongStateError,
    setup_error,
    sqlstate,
    with_entry,
)

IN_FAILED_TRANSACTION = "25P02"
# Looks for this transaction's write locks on ordinary, partitioned and foreign tables, other than the key's own.
# Rolling back a savepoint releases its locks, so these locks belong to writes that COMMIT would keep.
_HAS_WRITES = """SELECT EXISTS (
    SELECT FROM pg_catalog.pg_locks AS l
      JOIN pg_catalog.pg_class AS c ON c.oid = coalesce(pg_catalog.pg_partition_root(l.relation), l.relation)
     WHERE l.pid = pg_catalog.pg_backend_pid() AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
       AND c.relkind IN ('r', 'p', 'f') AND c.relname NOT IN ('idempotency_record', 'idempotency_late_transaction'))"""
_INTEGRITY_VIOLATION_CLASS = "23"


class Reservation(ABC):
    """One request's key. `name` identifies the route in warnings."""

    database: Driver
    guard: Guard

    def __init__(self, route: Route, report: Report, name: str) -> None:
        assert report.key
        self.route, self.report, self.key, self.name = route, report, report.key, name
        self.is_open = False
        self.raised = False
        self.matches_response = False
        """The transaction's outcome is known to agree with the response, so `check_status` has nothing to check."""
        self.lost_writes = False
        """A rollback has discarded writes that would have been committed without a key."""
        self._discarded_writes = False
        self._last_checked: Response | None = None
        self._is_failure = False

    @abstractmethod
    def close(self) -> None:
        """Rolls back unless committed. Can be called repeatedly."""

    def committed_work(self) -> Work:
        """Returns the statements that the application has committed."""
        return self.guard.work

    def drop_uncommitted_work(self) -> None:  # noqa: B027
        """Rolls back a transaction that the handler has left open."""

    def reserve(self, request: dict[str, str], accept_encoding: str | None) -> Response | None:
        """Reserves the key and returns None, or returns the stored response if the key has one."""
        self.guard.route_name, self.report.outcome = self.name, "failed"
        call = self.key.reserve(self.route.stored_fingerprint(request), self.route.wait_timeout)
        try:
            with self.guard.paused():
                row = self.database.call(call)
            if row[0] == "acquired":
                # This remains the outcome unless the transaction commits or fails.
                self.report.outcome = "freed"
                return None
            self.report.note_replay(replay := self.route.replay(row, accept_encoding))
            return replay
        except Exception as error:
            self.report.note_error(error)
            raise

    def close_unless_written(self, status: int | None) -> None:
        """Rolls back when an exception reaches the framework, so that the error handler runs outside the transaction.

        If the application has committed writes, the transaction stays open, because the error handler can still turn
        the exception into a redirect that keeps them. If it writes, `guard.before_write` rolls back first.
        `status` is None if it is not yet known.
        """
        self.raised = True
        if self.route.keep_committed_writes or (status and is_success(status)):
            self.guard.before_write = None
            return
        try:
            if status:
                self.drop_uncommitted_work()
            if self.committed_work().writes:
                return
            # The guard has seen no write, but misses those of functions, COPY and callproc(), so the server is asked.
            is_error_without_writes = status and not self.committed_work().possible_writes
            if is_error_without_writes or not self._has_writes():
                self.close()
                self.lost_writes = False
        except Exception:  # The transaction is aborted, and the handler's error must not be replaced.
            self.close()

    def has_failed(self, response: Response) -> bool:
        """Whether the response counts as a server error, which is then reported. Calls `is_failure` only once."""
        if response is not self._last_checked:
            self._last_checked, self._is_failure = response, self.route.has_failed(response)
        if self._is_failure and self.report.outcome == "freed":
            self.report.outcome = "failed"
        return self._is_failure

    def may_store(self, status: int) -> bool:
        """Whether a response with this status could commit. `try_store` makes the final decision."""
        return (
            is_success(status) or self.route.keep_committed_writes or (self.route.commits(status) and not self.raised)
        )

    def try_store(self, response: Response) -> bool:
        """Stores the response if the rules allow it. Returns False if the transaction must roll back."""
        self.guard.check()
        try:
            if self.raised and is_success(response.status):
                # An error handler has turned an exception into a success. Without writes, a retry may run again.
                if not self._has_writes():
                    self.matches_response = True
                    return False
            elif self.raised or not self.route.commits(response.status):
                if not self.keeps_writes():
                    self.note_discarded_writes()
                    return False
            elif is_success(response.status) and not self.guard.has_statements:
                self._report_unused_transaction()
            return self._store(response)
        except Exception as error:
            # Both errors mean a rollback: the transaction is aborted, or the application has undone the reservation.
            if sqlstate(error) != IN_FAILED_TRANSACTION and not isinstance(error, WrongStateError):
                raise
            return False

    def check_status(self, status: int) -> None:
        """Raises an error if the status would report a success whose writes were not committed.

        Call this after the transaction has ended, before any response of the application is sent.
        """
        if self.matches_response or is_server_error(status):
            return
        if self.guard.failure:
            raise self.guard.failure
        if is_success(status) and not self.raised:
            raise ResponseNotStoredError(
                with_entry(
                    "the handler reported success in an aborted transaction; run the failing statement in a savepoint "
                    'block and catch its error outside that block, or use mode="attempt"',
                    "a-handler-cannot-run-in-the-transaction",
                )
            )
        if is_success(status) and self.lost_writes:
            raise unsupported(
                f"an exception became a response with status {status} after its writes had been rolled back"
            )
        if self._discarded_writes:
            warn_once(self._discard_warning(), "a-handler-cannot-run-in-the-transaction")

    def keeps_writes(self) -> bool:
        """Whether keep_committed_writes has anything to keep."""
        return self.route.keep_committed_writes and self.guard.has_statements and self._has_writes()

    def note_discarded_writes(self) -> None:
        """Notes whether the coming rollback discards writes that the handler has committed, for a later warning."""
        # Reading pg_locks is too expensive for every rejected request, so it is read only if a warning could follow.
        has_policy = self.route.keep_committed_writes or self.route.rollback_client_errors
        if any(self.committed_work()) and not has_policy and not has_warned(self._discard_warning()):
            with suppress(Exception):  # Only a warning depends on it.
                self._discarded_writes = self._has_writes()

    def explain_failed_commit(self, error: Exception) -> None:
        """Raises a clearer error for a deferred constraint, which the handler could have caught without a key."""
        if sqlstate(error).startswith(_INTEGRITY_VIOLATION_CLASS):
            raise unsupported(
                "a deferred constraint, such as a foreign key of Django, failed when the request committed; to catch "
                "that error in the handler, run SET CONSTRAINTS ALL IMMEDIATE at the end of its transaction"
            ) from error

    def _store(self, response: Response) -> bool:
        """Stores the response with the key, without committing. Returns False if its status is transient."""
        # The header may merely be wrong, and be corrected on its way to the client, so this is no reason to roll back.
        if len(response.body) < (declared_length(response.status, response.headers) or 0):
            warn_once(
                f"{self.name}: a response ended before its Content-Length, but its request commits, and retries get "
                "the short body; correct that header, or fail the stream to roll back"
            )
        try:
            result = self.route.to_store(response)
            with self.guard.paused(), self.guard.in_reserving_role(self._set_role):
                if result.http_status != response.status and not is_success(response.status):
                    # The real status is not stored, so a trial call checks whether it is transient.
                    self.database.execute("SAVEPOINT pg_idempotency_status")
                    self.database.call(self.key.finish(Result(result.response, response.status), columns="state"))
                    self.database.execute("ROLLBACK TO pg_idempotency_status")
                self.database.call(self.key.finish(result, columns="state"))
        except TransientStatusError:
            return False
        except InvalidArgumentError as error:
            raise ResponseNotStoredError(str(error)) from error
        return True

    def _set_role(self, role: str) -> None:
        self.database.call(Call("pg_catalog", "set_config", "1", (("'role'",), text(role), ("true",))))

    def _has_writes(self) -> bool:
        """Asks the server whether the transaction has written to a table of the application."""
        with self.guard.paused():
            return bool(self.database.execute(_HAS_WRITES)[0])

    def _may_have_called_volatile(self) -> bool:
        """Whether the handler may have called a volatile function, the only kind that can write."""
        # Two kinds of entry are assumed to write without a lookup: the empty name, which stands for a command such as
        # CALL or DO, and a name with special characters.
        if not all(map(str.isidentifier, self.guard.called_functions)):
            return True
        with self.guard.paused():
            names = ", ".join(map(literal, self.guard.called_functions))
            query = f"SELECT FROM pg_catalog.pg_proc WHERE provolatile = 'v' AND proname = ANY (ARRAY[{names}]::name[])"
            return bool(self.database.execute(f"SELECT EXISTS ({query})")[0])

    def _discard_warning(self) -> str:
        return (
            f"{self.name}: a request with an Idempotency-Key rolled back writes that the handler had committed; "
            'if they must survive, like a count of wrong codes, exempt the route or use mode="attempt"'
        )

    def _report_unused_transaction(self) -> None:
        """Applies the option `unused_transaction` to a handler that succeeded without an observed statement."""
        message = (
            f"{self.name}: the handler succeeded without using the request's transaction, so a retry can repeat "
            'writes on other connections; use that transaction or mode="attempt"; pass unused_transaction="ignore" '
            "only if the handler is harmless to run twice"
        )
        action = self.route.unused_transaction
        # The server is asked too, because the guard misses statements on the driver's connection, such as COPY.
        if action == "ignore" or (action == "warn" and has_warned(message)) or self._has_writes():
            return
        if action == "error":
            raise setup_error(message, "a-write-bypasses-the-transaction")
        warn_once(message, "a-write-bypasses-the-transaction")
