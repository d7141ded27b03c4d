"""Records the statements of error handlers, which run again if the request rolls back.

A write cannot run again if it bypasses the ORM, or depends on an earlier statement's result, such as a generated ID.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ..._support.private_names import peek_rows
from .statements import Kind, Statement
from .work import History

# Includes rolled-back rows and recent transactions, so only a change of the number has a meaning.
COUNT_ROWS = """SELECT pg_catalog.sum(pg_catalog.pg_stat_get_xact_tuples_inserted(oid)
         + pg_catalog.pg_stat_get_xact_tuples_updated(oid) + pg_catalog.pg_stat_get_xact_tuples_deleted(oid))
      FROM pg_catalog.pg_class
     WHERE relkind = 'r' AND relname NOT IN ('idempotency_record', 'idempotency_late_transaction')"""
_UNDONE = Kind.WRITE, Kind.CALL, Kind.SET

Words = frozenset[str]
"""A value as its words, because a later statement can have it in another type, or inside a string or its SQL."""


class ErrorWrites:
    def __init__(self, history: History) -> None:
        self._history = history
        self.is_recording = False
        """The next statements belong to an error handler, and go into `Work.error_writes`."""
        self.counts_rows = False
        """An error handler may be running, and the driver has cursors or statements that no hook can reach."""
        self.row_count: int | None = None
        """The result of COUNT_ROWS after the latest statement that the guard knows of."""
        self._generated: set[Words] | None = None
        """The values that error handlers have received since their first write. None until that write."""

    def stop(self) -> None:
        self.is_recording = self.counts_rows = False

    def record(self, statements: Sequence[Statement], sql: object, parameters: object, many: bool, cursor: Any) -> None:
        """Notes a statement if a rollback would undo it, and the values that it has returned."""
        # A rollback keeps session-level locks, so a statement that takes or releases one must not run again.
        kinds = {each.kind for each in statements if each.kind in _UNDONE and not each.session_locks}
        sent = _input_words(sql, parameters)
        if kinds:
            is_repeatable = cursor is not None and not any(value <= sent for value in self._generated or ())
            self._add((sql, parameters, many), is_repeatable=is_repeatable)
        if cursor is not None and (self._generated is not None or kinds - {Kind.SET}):
            self._generated = (self._generated or set()) | _new_values(cursor, sent)

    def note_row_count(self, count: int) -> None:
        """A change since the latest known statement reveals an unseen write."""
        if self.row_count not in (None, count):
            self._add((None, None, False), is_repeatable=False)
        self.row_count = count

    def _add(self, write: tuple[Any, Any, bool], *, is_repeatable: bool) -> None:
        work = self._history.work
        self._history.work = work._replace(
            error_writes=(*work.error_writes, write),
            has_unrepeatable_writes=work.has_unrepeatable_writes or not is_repeatable,
        )


def _input_words(sql: object, parameters: object) -> Words:
    return frozenset().union(*_values([sql, parameters]))


def _new_values(cursor: Any, sent: Words) -> set[Words]:
    """Returns the values of a statement's result, except text that it has sent. An equal number may be a new ID."""
    rows = peek_rows(cursor) if cursor.description and cursor.rowcount > 0 else []
    return {value for value in _values(rows) if value and (not value <= sent or "".join(value).isdecimal())}


def _values(value: object) -> Iterator[Words]:
    value = getattr(value, "obj", getattr(value, "adapted", value))  # The JSON wrappers of psycopg and psycopg2.
    if isinstance(value, Mapping | list | tuple):
        for member in value.values() if isinstance(value, Mapping) else value:
            yield from _values(member)
    elif not isinstance(value, bool | None):
        yield frozenset(re.findall(r"\$?[^\W_]+", str(value)))
