"""Keeps a task or thread that a callback has left running from turning COMMIT into a silent rollback.

If its statement fails after the package's last one, the server responds to COMMIT with ROLLBACK, which neither psycopg
nor psycopg2 reports.
"""

from collections.abc import Generator
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from typing import Any, cast

from ..._database.drivers import AsyncDriver, Django, Driver, Psycopg2, is_instance
from ..._database.statements import ABORTED, IDLE
from ..._database.status import transaction_status
from ..._support.replaced import replaced
from .rules import Guard, unsupported

_ROLLED_BACK = "a statement failed after the callback had returned, so nothing was committed"


def confirm_commit(database: Driver | AsyncDriver, guard: Guard) -> None:
    """Makes the end of the database's transaction raise an error if it has not committed."""
    connection, until = guard.raw_connection, database.until_end
    if is_instance(connection, "psycopg", "BaseConnection"):
        _check_status(connection, until)
    elif not is_instance(connection, "psycopg2.extensions", "connection"):
        return
    elif isinstance(database, Django):
        _checking_tag(connection, database.connection, "commit", database.connection.wrap_database_errors).until(until)
    elif isinstance(database, Psycopg2):
        _checking_tag(connection, database, "commit_open_transaction", nullcontext()).until(until)
    else:  # SQLAlchemy commits through its pool's proxy.
        _checking_tag(connection, cast(Any, guard).connection.connection, "commit", nullcontext()).until(until)


def _check_status(connection: Any, until: ExitStack) -> None:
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

    def end(error_class: object, *_: object) -> None:
        if connection.wait is wait:  # A pool may have given the connection to another call.
            vars(connection).pop("wait", None)
        if not error_class and last_statuses[:1] == [ABORTED]:
            raise unsupported(_ROLLED_BACK)

    connection.wait = wait
    until.push(end)


def _checking_tag(
    connection: Any, owner: Any, method: str, translating_errors: AbstractContextManager[object]
) -> replaced:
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
