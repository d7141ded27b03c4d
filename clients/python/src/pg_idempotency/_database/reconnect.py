"""Tests and replaces the connection of an ORM. A plain driver's connection cannot be replaced."""

from contextlib import nullcontext
from typing import Any

from .._support.blocking import resolved
from ..errors import IdempotencyError, is_driver_error, is_lost, sqlstate
from .drivers import AsyncDriver, AsyncSqlAlchemy, Django, Driver, SqlAlchemy, is_instance

_TOO_MANY_CONNECTIONS = "53300"


class Reconnector:
    """With a synchronous connection, the coroutines never suspend."""

    def __init__(self, database: Driver | AsyncDriver) -> None:
        self._database = database
        self.is_orm = isinstance(database, Django | SqlAlchemy | AsyncSqlAlchemy)

    @property
    def django_pool(self) -> Any:
        return getattr(self._database.connection, "pool", None) if isinstance(self._database, Django) else None

    def in_transaction(self) -> bool:
        """Unlike the driver's method, this does not make Django connect."""
        is_closed = isinstance(self._database, Django) and self._database.connection.connection is None
        return not is_closed and self._database.in_transaction()

    def is_lost(self, error: Exception) -> bool:
        """Whether a statement of the package has lost its connection, or could not get one."""
        # asyncpg does not wrap the errors of its socket. In synchronous code, an OSError can be an alarm's timeout.
        return is_lost(error) or (isinstance(error, OSError) and isinstance(self._database, AsyncDriver))

    def is_outage(self, error: Exception) -> bool:
        """Whether the database is unavailable. A closed or exhausted pool raises similar errors."""
        is_of_psycopg_pool = type(error.__cause__ or error).__module__ == "psycopg_pool"
        if is_of_psycopg_pool or is_instance(error, "sqlalchemy.exc", "TimeoutError"):
            return False
        if self.django_pool and self.django_pool.closed:
            return False
        return self.is_lost(error) or sqlstate(error) == _TOO_MANY_CONNECTIONS

    def is_interruption(self, error: Exception) -> bool:
        """Whether the error does not come from the database, like Celery's soft time limit."""
        return not (isinstance(error, IdempotencyError) or is_driver_error(error) or self.is_lost(error))

    async def probe(self) -> None:
        """Raises the driver's error if the next transaction would begin on a lost connection."""
        if isinstance(self._database, Django):
            self._database.execute("SELECT 1")
        elif isinstance(self._database, AsyncSqlAlchemy):
            await self._database.connection.run_sync(_probe_sqlalchemy)
        else:
            _probe_sqlalchemy(self._database.connection)

    async def discard(self) -> None:
        """Makes the ORM take another connection for its next statement."""
        connection = self._database.connection
        await resolved(connection.close() if isinstance(self._database, Django) else connection.rollback())

    async def reconnect(self) -> None:
        """Like `discard`, but also removes the other lost connections of Django's pool, as SQLAlchemy's does itself."""
        connection, pool = self._database.connection, self.django_pool
        if pool and not pool.closed:
            pool.check()
            if not pool.get_stats()["pool_available"]:
                # An empty pool blocks, and reconnects at growing intervals. So ask the server directly, and keep the
                # lost connection until it responds: the pool then replaces that connection at once.
                with connection.wrap_database_errors:
                    pool.connection_class.connect(**connection.get_connection_params()).close()
        await self.discard()


def _probe_sqlalchemy(target: Any) -> None:
    # A transaction of the session itself would fire its events and expire its objects.
    bind = SqlAlchemy(target).bind()
    with bind.connect() if bind is bind.engine else nullcontext(bind) as connection:
        with connection.begin():  # If the statement itself reconnected, any exception would become a StatementError.
            connection.exec_driver_sql("SELECT 1").close()
