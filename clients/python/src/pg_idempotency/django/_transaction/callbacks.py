"""Separates the on_commit callbacks of a view from earlier ones, and from those of its error handlers.

An entry of Django's list is (set of open savepoints, function, robust). The rollback of a block rebuilds the list and
its tuples, so the set, which each entry has for itself, identifies the entry.
"""

from collections.abc import Callable
from typing import Any


class Callbacks:
    """Create this when the key's block has opened. It leaves earlier callbacks alone."""

    def __init__(self, connection: Any) -> None:
        self._connection, self._earlier = connection, len(connection.run_on_commit)
        self._of_error_handlers: dict[int, Any] = {}
        """The entries from before the view's latest run."""
        self._before_error: dict[int, Any] | None = None
        """The entries from before its latest exception. None while it runs."""

    def __len__(self) -> int:
        return len(self._entries())

    def extend_to_last_savepoint(self) -> None:
        """Includes the earlier callbacks that a rollback to the innermost remaining savepoint would undo."""
        savepoint = next(filter(None, reversed(self._connection.savepoint_ids)), None)
        self._earlier = sum(savepoint not in each[0] for each in self._connection.run_on_commit) if savepoint else 0

    def note_exception(self) -> None:
        self.note_retry()
        self._before_error = _by_identity(self._entries())

    def note_retry(self) -> None:
        self._of_error_handlers, self._before_error = _by_identity(self.of_error_handlers()), None

    def merge(self) -> None:
        """Makes all callbacks count as the view's."""
        self._of_error_handlers, self._before_error = {}, None

    def of_error_handlers(self) -> list[Any]:
        known, before = self._of_error_handlers, self._before_error
        entries = _by_identity(self._entries()).items()
        return [each for key, each in entries if key in known or (before is not None and key not in before)]

    def drop_those_of_view(self) -> bool:
        """Returns whether it had any."""
        count = len(self)
        self._connection.run_on_commit[self._earlier :] = self.of_error_handlers()
        return len(self) < count

    def take(self) -> list[Any]:
        entries, self._connection.run_on_commit[self._earlier :] = self._entries(), []
        return entries

    def _entries(self) -> list[Any]:
        return list(self._connection.run_on_commit[self._earlier :])


def _by_identity(entries: list[Any]) -> dict[int, Any]:
    return {id(each[0]): each for each in entries}


def run_first(connection: Any, callback: Callable[[], object]) -> None:
    """Registers a callback that runs even if another one fails."""
    connection.on_commit(callback)
    connection.run_on_commit.insert(0, connection.run_on_commit.pop())
