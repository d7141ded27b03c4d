"""Keeps a task or thread that a callback has left running from turning COMMIT into a silent rollback.

If its statement fails after the package's last one, the server responds to COMMIT with ROLLBACK, which neither psycopg
nor psycopg2 reports.
"""

from collections.abc import Generator
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any, cast

from ..._database.drivers import AsyncDriver, Django, Driver, Psycopg2, is_instance
from ..._database.statements import ABORTED, IDLE
from ..._database.status import transaction_status
from ..._support.replaced import enter_until, replaced
from .rules import Guard, unsupported

_ROLLED_BACK = "a statement failed after the callback had returned, so nothing was committed"


def confirm_commit(database: Driver | AsyncDriver, guard: Guard) -> None:
    """Makes the end of the database's transaction raise an error if it has not committed."""
    connection = guard.raw_connection
    if is_instance(connection, "psycopg", "BaseConnection"):
        _check_status(database, connection)
    elif is_instance(connection, "psycopg2.extensions", "connection"):
        if isinstance(database, Django):
            check = _checking_tag(connection, database.connection, "commit", database.connection.wrap_database_errors)
        elif isinstance(database, Psycopg2):
            check = _checking_tag(connection, database, "commit_open_transaction", nullcontext())
        else:  # SQLAlchemy commits through its pool's proxy.
            check = _checking_tag(connection, cast(Any, guard).connection.connection, "commit", nullcontext())
        enter_until(database.until_end, check)


def _check_status(database: Driver | AsyncDriver, connection: Any) -> None:
    """Checks the status that COMMIT meets. psycopg passes each exchange to wait(), while it holds the connection."""
    has_ended = False

    def watched(exchange: Generator[Any, Any, object]) -> Generator[Any, Any, object]:
        nonlocal has_ended
        status = connection.pgconn.transaction_status
        result = yield from exchange
        if not has_ended and status != IDLE and connection.pgconn.transaction_status == IDLE:
            has_ended = True
            if status == ABORTED:
                database.commit_error = unsupported(_ROLLED_BACK)
        return result

    def wait(exchange: Generator[Any, Any, object], *arguments: object, **options: object) -> object:
        return type(connection).wait(connection, watched(exchange), *arguments, **options)

    def restore() -> None:
        if connection.wait is wait:  # A pool may have given the connection to another call.
            vars(connection).pop("wait", None)

    connection.wait = wait
    database.until_end.callback(restore)


def _checking_tag(
    connection: Any, owner: Any, method: str, translating_errors: AbstractContextManager[object]
) -> AbstractContextManager[None]:
    """Makes the next call of the owner's method commit on a cursor, because only there does psycopg2 show the tag.

    The driver must still end a transaction itself, so it gets an empty one, at the cost of a round trip.
    """
    commit, is_first = getattr(owner, method), True

    def confirmed_commit() -> None:
        nonlocal is_first
        must_check, is_first = is_first and transaction_status(connection) != IDLE, False
        try:
            with translating_errors:
                if must_check and _commit_and_chain(connection) != "COMMIT":
                    raise unsupported(_ROLLED_BACK)
        except Exception:
            with suppress(Exception):  # The connection may be lost. Django's rollback also drops on_commit callbacks.
                getattr(owner, "rollback", connection.rollback)()
            raise
        commit()

    return replaced(owner, method, confirmed_commit)


def _commit_and_chain(connection: Any) -> str:
    from psycopg2 import extensions  # type: ignore[import-untyped]

    with connection.cursor(cursor_factory=extensions.cursor) as cursor:
        cursor.execute("COMMIT AND CHAIN")
        return str(cursor.statusmessage)
