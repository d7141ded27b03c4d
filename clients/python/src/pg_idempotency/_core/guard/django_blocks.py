"""Detects an atomic block that Django rolls back silently, because an error was caught inside it."""

import sys
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any

from .statements import Kind, Statement


@dataclass
class _Savepoint:
    handled: BaseException | None
    """The exception that was being handled when it began."""
    earlier_calls: int
    is_of_block: bool = False


class DiscardedBlocks:
    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._savepoints: dict[str, _Savepoint] = {}
        self._calls: list[str] = []
        """The functions that the open savepoints have called, and "" for a write without a row count."""
        self.asks_for_rollback = False

    def loses_writes(
        self, statement: Statement, may_write: Callable[[Collection[str]], bool], *, is_of_orm: bool, undoes_rows: bool
    ) -> bool:
        """Call this after each statement. Returns True if it has discarded writes that the callback expects to stay."""
        kind, name = statement.kind, statement.savepoint
        for each in self._connection.savepoint_ids:  # atomic() lists its savepoint here, and savepoint() does not.
            if each in self._savepoints:
                self._savepoints[each].is_of_block = True
        if kind is Kind.SAVEPOINT:
            self._savepoints[name] = _Savepoint(sys.exception(), len(self._calls))
        elif kind is Kind.RELEASE:
            self._savepoints.pop(name, None)
            if not self._savepoints:
                self._calls.clear()
        elif kind is Kind.ROLLBACK_TO and (savepoint := self._savepoints.get(name)):
            calls = set(self._calls[savepoint.earlier_calls :])
            del self._calls[savepoint.earlier_calls :]
            is_intended, self.asks_for_rollback = self.asks_for_rollback, False
            if savepoint.is_of_block and not is_intended and sys.exception() is savepoint.handled:
                return undoes_rows or may_write(calls)
        elif self._savepoints and (kind is Kind.CALL or (kind is Kind.WRITE and not is_of_orm)):
            self._calls += statement.functions or {""}
        return False
