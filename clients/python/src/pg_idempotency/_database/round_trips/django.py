"""Binds the values of a call, which Django would write into the statement, and sends it together with BEGIN.

The savepoint of the view's first atomic block is not sent with it. Execute wrappers do not see COPY or the driver's
own connection, so rolling back that block would also undo such writes that came before it.
"""

from collections.abc import Callable
from typing import Any

from ..._support.replaced import replaced
from ..statements import Call, Row
from . import pipeline


def send(connection: Any, call: Call, execute: Callable[..., Any]) -> Any:
    """Runs a call and returns its row. Where possible, an execute wrapper sends it in a pipeline instead.

    `execute` runs a statement through Django's cursor, so the application's wrappers and the query log see it.
    """
    statement = call.render("%s")
    rows: list[Row | None] = []

    def send_bound(proceed: Callable[..., object], sql: str, values: Any, *arguments: object) -> object:
        """The innermost execute wrapper. Sends the call in a pipeline if that is safe, and keeps its row in `rows`."""
        # A wrapper may have added statements, and Django must report a transaction that is marked for rollback.
        is_unchanged = (sql, values) == statement and not connection.needs_rollback
        if not is_unchanged or not pipeline.can_replace_cursor(connection.connection, values):
            return proceed(sql, values, *arguments)
        with connection.wrap_database_errors:
            rows.append(pipeline.Batch(connection.connection, call.render("$n")).run())
        return None

    # Logs and django-debug-toolbar would take the text from the cursor, which has sent nothing.
    from_cursor = connection.ops.last_executed_query

    def describe(cursor: object, sql: str, params: object) -> object:
        return from_cursor(cursor, sql, params) or sql

    with replaced(connection.ops, "last_executed_query", describe), connection.execute_wrapper(send_bound):
        row = execute(*statement)
    return rows[-1] if rows else row
