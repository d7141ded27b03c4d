"""Makes SQLAlchemy's pools replace a lost connection at its checkout. See `lost_connections`.

It listens to every pool, because a route with `attempt_pool` does not know the handler's engine.
"""

from contextlib import closing
from functools import cache
from typing import Any

from sqlalchemy import Pool, event
from sqlalchemy.exc import DisconnectionError
from sqlalchemy.pool import ConnectionPoolEntry

from .._database.drivers import is_instance
from .._database.lost_connections import is_doubted, looks_closed, note_checked
from .._database.statements import IDLE
from .._database.status import transaction_status

_DRIVERS = ("psycopg", "BaseConnection"), ("psycopg2.extensions", "connection"), ("asyncpg", "Connection")


class _Mark:
    """Stands for a connection in its entry's `info`, which SQLAlchemy clears when it replaces the connection."""


@cache
def check_at_checkout() -> None:
    event.listen(Pool, "connect", lambda _, entry: note_checked(_mark(entry)))
    event.listen(Pool, "checkout", _ping_if_suspect)


def _mark(entry: ConnectionPoolEntry) -> object:
    return entry.info.setdefault(__name__, _Mark())


def _ping_if_suspect(connection: Any, entry: ConnectionPoolEntry, _proxy: object) -> None:
    raw = entry.driver_connection
    if not any(is_instance(raw, *name) for name in _DRIVERS) or not (is_doubted(_mark(entry)) or looks_closed(raw)):
        return
    try:
        if transaction_status(raw) == IDLE:  # StaticPool shares a connection that may be in a transaction.
            with closing(connection.cursor()) as cursor:
                cursor.execute("SELECT 1")
            connection.rollback()
    except Exception:
        if not _is_closed(raw):
            raise
    if _is_closed(raw):
        raise DisconnectionError("the server has closed the connection")
    note_checked(_mark(entry))


def _is_closed(raw: Any) -> bool:
    return bool(raw.is_closed() if hasattr(raw, "is_closed") else raw.closed)
