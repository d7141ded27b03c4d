"""Keeps a task or thread that a callback has left running from turning COMMIT into a silent rollback.

If its statement fails after the package's last one, the server responds to COMMIT with ROLLBACK, which neither psycopg
nor psycopg2 reports.
"""

from collections.abc import Generator, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any

from ..._database.drivers import is_instance
from ..._database.statements import ABORTED, IDLE
from .driver import observe, statement_lock
from .rules import Guard, unsupported


def confirming_commit(connection: object) -> AbstractContextManager[None]:
    """Encloses the package's last statement and the end of the transaction."""
    if is_instance(connection, "psycopg", "BaseConnection"):
        return _checking_status(connection)
    if is_instance(connection, "psycopg2.extensions", "connection"):
        return _delaying_other_threads(connection)
    return nullcontext()


@contextmanager
def _checking_status(connection: Any) -> Iterator[None]:
    """Notes the status that COMMIT meets. psycopg passes each exchange to wait(), while it holds the connection."""
    last_statuses: list[int] = []

    def watched(exchange: Generator[Any, Any, object]) -> Generator[Any, Any, object]:
        status = connection.pgconn.transaction_status
        result = yield from exchange
        if status != IDLE and connection.pgconn.transaction_status == IDLE:
            last_statuses.append(status)
        return result

    def wait(exchange: Generator[Any, Any, object], *arguments: object, **options: object) -> object:
        return type(connection).wait(connection, watched(exchange), *arguments, **options)

    connection.wait = wait
    try:
        yield
    finally:
        if vars(connection).get("wait") is wait:  # A pool may have given the connection to another call.
            vars(connection).pop("wait", None)
    if last_statuses[:1] == [ABORTED]:
        raise unsupported("a statement failed after the callback had returned, so nothing was committed")


@contextmanager
def _delaying_other_threads(connection: object) -> Iterator[None]:
    """psycopg2 has no such hook, so another thread's statement runs before the package's last one, or after COMMIT."""
    with ExitStack() as exit_stack:
        idle = Guard()
        idle.driver_connection = connection
        observe(idle, exit_stack)  # New cursors must keep taking the lock.
        with statement_lock(connection):
            yield
