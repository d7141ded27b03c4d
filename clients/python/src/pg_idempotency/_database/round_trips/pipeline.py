"""Sends several statements in one round trip, on a connection of psycopg 3.

psycopg's own pipeline() waits for BEGIN, so this uses libpq's pipeline mode through Connection.pgconn. psycopg reads
the transaction status from libpq, and therefore sends no second BEGIN. The values are bound, and no statement is
prepared under a name, which would be session state behind a pooler.
"""

import asyncio
import selectors
import sys
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from ..._support.blocking import socket_selector
from ...errors import sqlstate
from ..statements import IDLE, Row

Statement = tuple[str, Sequence[str | None]]
"""The text has the placeholders $1, $2 and so on."""
# Each step waits until the socket is readable or, if it yields True, writable.
_Steps = Generator[bool, None, None]
_CANCEL_SECONDS = 5
# A signal that does not interrupt the wait, such as one that another thread receives, is handled after this time.
_SIGNAL_SECONDS = 0.1


def is_available(connection: Any) -> bool:
    """Whether this is an open psycopg 3 connection in UTF-8 that can enter pipeline mode."""
    psycopg = sys.modules.get("psycopg")
    return bool(
        psycopg
        and isinstance(connection, psycopg.Connection | psycopg.AsyncConnection)
        and psycopg.Pipeline.is_supported()
        and not connection.closed
        and not connection.pgconn.pipeline_status
        and connection.info.encoding == "utf-8"
    )


def can_replace_cursor(connection: Any, values: Sequence[object]) -> bool:
    """Whether a `Batch` would behave like the connection's cursor for these values.

    If not, use a cursor, which also reports a closed connection or an unacceptable value.
    """
    return (
        is_available(connection)
        # A custom execute() may trace the statement, or set the role or the tenant.
        and getattr(connection.cursor_factory, "execute", None) in _plain_executes()
        # libpq would cut a value off at NUL.
        and all(value is None or (isinstance(value, str) and "\0" not in value) for value in values)
    )


def _plain_executes() -> tuple[object, ...]:
    import psycopg

    return psycopg.Cursor.execute, psycopg.AsyncCursor.execute


class Batch:
    """Statements that precede one Sync, so an error skips the rest. BEGIN is added wherever psycopg would send it."""

    def __init__(self, connection: Any, *statements: Statement) -> None:
        self.connection, self.statements = connection, statements
        self._results: list[Any] = []

    def run(self) -> Row | None:
        """Returns the first row of the first query that has one, or raises psycopg's exception for the first error."""
        with self.connection.lock, socket_selector() as selector, self._exchange() as steps:
            socket = self.connection.fileno()
            try:
                for is_writing in steps:
                    selector.register(socket, selectors.EVENT_READ | (selectors.EVENT_WRITE if is_writing else 0))
                    selector.select(_SIGNAL_SECONDS)
                    selector.unregister(socket)
            except (KeyboardInterrupt, SystemExit):
                with suppress(Exception):
                    self._cancel()
                raise
        return self._row()

    async def run_async(self) -> Row | None:
        """The asynchronous version of `run`."""
        async with self.connection.lock:
            with self._exchange() as steps:
                try:
                    for is_writing in steps:
                        await _ready(self.connection.fileno(), is_writing)
                except asyncio.CancelledError:
                    with suppress(Exception):
                        if canceling := self._cancel():
                            await canceling
                    raise
        return self._row()

    def _cancel(self) -> Any:
        """Asks the server to cancel the running statement.

        A server that waits for a lock does not notice that the client has gone. The result may be awaitable.
        """
        if hasattr(self.connection, "cancel_safe"):  # Since psycopg 3.2.
            return self.connection.cancel_safe(timeout=_CANCEL_SECONDS)
        return self.connection.cancel()

    @contextmanager
    def _exchange(self) -> Iterator[_Steps]:
        """Provides the steps that send the batch. If they fail or are interrupted, closes the connection."""
        connection = self.connection
        begins = not connection.autocommit and connection.pgconn.transaction_status == IDLE
        encoded = [
            (sql.encode(), [None if value is None else value.encode() for value in values])
            for sql, values in ([(_begin(connection), ())] if begins else []) + list(self.statements)
        ]
        try:
            yield self._steps(encoded)
        except BaseException as error:
            is_lost = connection.closed and isinstance(error, Exception)
            if not connection.closed:  # Its next user would receive these results.
                connection.pgconn.finish()
            if is_lost and (reported := self._error()) and sqlstate(reported):
                raise reported from error  # The server has said why it closed the connection.
            raise

    def _steps(self, statements: list[tuple[bytes, list[bytes | None]]]) -> _Steps:
        """Sends the statements and collects their results. Yields to wait for the socket: True if it must write."""
        import psycopg

        libpq = self.connection.pgconn
        libpq.enter_pipeline_mode()
        for sql, values in statements:
            libpq.send_query_params(sql, values)
        libpq.pipeline_sync()
        while libpq.flush():
            yield True
            libpq.consume_input()
        while not self._results or self._results[-1].status != psycopg.pq.ExecStatus.PIPELINE_SYNC:
            while libpq.is_busy():
                yield False
                libpq.consume_input()
            if (result := libpq.get_result()) is not None:
                self._results.append(result)
            if libpq.status == psycopg.pq.ConnStatus.BAD:
                raise psycopg.OperationalError("the connection is lost")
        libpq.exit_pipeline_mode()

    def _error(self) -> Exception | None:
        import psycopg

        failed = (result for result in self._results if result.status == psycopg.pq.ExecStatus.FATAL_ERROR)
        return next(map(psycopg.errors.error_from_result, failed), None)

    def _row(self) -> Row | None:
        """Raises the first error among the results, or else returns the first row, converted to Python values."""
        import psycopg.adapt

        if error := self._error():
            raise error
        for result in self._results:
            if result.ntuples:
                loader = psycopg.adapt.Transformer(self.connection)
                loader.set_pgresult(result)
                return loader.load_row(0, tuple)
        return None


def _begin(connection: Any) -> str:
    """Returns the BEGIN statement that psycopg would send for the connection's settings."""
    words = ["BEGIN"]
    if connection.isolation_level is not None:
        words.append("ISOLATION LEVEL " + connection.isolation_level.name.replace("_", " "))
    if connection.read_only is not None:
        words.append("READ ONLY" if connection.read_only else "READ WRITE")
    if connection.deferrable is not None:
        words.append("DEFERRABLE" if connection.deferrable else "NOT DEFERRABLE")
    return " ".join(words)


async def _ready(socket: int, is_writing: bool) -> None:
    """Waits until the socket is readable or, with `is_writing`, writable."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(socket, ready.set)
    try:
        if is_writing:
            loop.add_writer(socket, ready.set)
        await ready.wait()
    finally:
        loop.remove_reader(socket)
        if is_writing:
            loop.remove_writer(socket)
