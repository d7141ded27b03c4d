"""What a driver knows about its transaction without a round trip."""

from typing import Any

from .statements import IDLE, IN_TRANSACTION


def transaction_status(connection: Any) -> int | None:
    """Returns libpq's status, or None if the connection has none."""
    if hasattr(connection, "is_in_transaction"):  # asyncpg
        if connection.is_closed():
            return None
        return IN_TRANSACTION if connection.is_in_transaction() else IDLE
    # psycopg's `pgconn` is faster, but psycopg2 has only `info`.
    source = getattr(connection, "pgconn", None) or getattr(connection, "info", None)
    return getattr(source, "transaction_status", None)
