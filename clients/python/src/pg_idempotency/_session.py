"""Runs an application's SQLAlchemy session in the reservation's transaction."""

from contextlib import ExitStack

from sqlalchemy import Connection
from sqlalchemy.orm import Session, SessionTransactionOrigin

from ._drivers import SqlAlchemy
from ._route import IN_FAILED_TRANSACTION, Route, aborted, store
from ._sql import Key
from .errors import ConfigurationError, UnavailableError, sqlstate
from .http import Response


class Reservation:
    """Call `begin`, then `finish` if it returned None, and always `close`."""

    def __init__(self, session: Session, route: Route, key: Key) -> None:
        self.session, self.route, self.key = session, route, key
        self.cleanup = ExitStack()
        # In a "with session.begin()" block the handler does not commit, so no savepoint is needed.
        current = session.get_transaction()
        self.block = current if current and current.origin is SessionTransactionOrigin.BEGIN else None

    def begin(self, request: object) -> Response | None:
        """Returns the stored response, or None if the key is now reserved."""
        try:
            self.connection = self.session.connection() if self.block else self._join()
        except OSError as error:  # asyncpg does not wrap these.
            raise UnavailableError("could not connect to the database") from error
        self.cleanup.callback(self.session.rollback)
        return self.route.reserve(SqlAlchemy(self.connection), self.key, request)

    def finish(self, response: Response) -> None:
        """Stores the response and commits, if the rules allow it."""
        if self.route.is_final(response.status) and self._flush(response):
            if store(SqlAlchemy(self.connection), self.key, response):
                (self.block or self.transaction).commit()

    def close(self) -> None:
        """Rolls back unless committed, and returns the session to its engine for background tasks."""
        self.cleanup.close()

    def _join(self) -> Connection:
        session, bind = self.session, self.session.bind
        if bind is None or getattr(session, "binds", None):
            raise ConfigurationError("the session must be bound to a single engine")
        if isinstance(bind, Connection):  # Test suites bind the session to their own transaction.
            self._commit_session()
            connection = bind
            self.transaction = bind.begin_nested() if bind.in_transaction() else bind.begin()
        else:
            connection = self._take_connection() or self.cleanup.enter_context(bind.connect())
            self.transaction = connection.get_transaction() or connection.begin()
        self.cleanup.callback(self.transaction.close)
        self.cleanup.callback(setattr, session, "bind", bind)
        self.cleanup.callback(setattr, session, "join_transaction_mode", session.join_transaction_mode)
        session.bind, session.join_transaction_mode = connection, "create_savepoint"
        if session.get_bind() is not connection:
            raise ConfigurationError("the session must not override get_bind()")
        return connection

    def _take_connection(self) -> Connection | None:
        """Takes over a transaction that authentication has begun, with its writes and its SET LOCAL ROLE."""
        current = self.session.get_transaction()
        if current is None:
            return None
        self.session.flush()
        connection = self.cleanup.enter_context(self.session.connection())
        # SQLAlchemy has no public way to end a session's transaction without ending the connection's.
        current._connections.clear()
        self._commit_session()
        return connection

    def _commit_session(self) -> None:
        """Commits without expiring loaded objects, which an asynchronous handler could not reload."""
        if self.session.in_transaction():
            expire, self.session.expire_on_commit = self.session.expire_on_commit, False
            try:
                self.session.commit()
            finally:
                self.session.expire_on_commit = expire

    def _flush(self, response: Response) -> bool:
        """Handles work that the handler has not committed. Returns False if the transaction is aborted."""
        if not self.session.is_active or not (self.block or self.transaction).is_active:
            return aborted(response)
        try:
            if self.block:
                self.session.flush()
            elif response.status < 400:
                self._commit_session()
            elif self.session.in_transaction():
                self.connection.exec_driver_sql("SELECT 1")  # The rollback would hide an aborted transaction.
                self.session.rollback()
        except Exception as error:
            if sqlstate(error) != IN_FAILED_TRANSACTION:
                raise
            return aborted(response)
        return True
