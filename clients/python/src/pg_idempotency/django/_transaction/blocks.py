"""Keeps Django's stack of atomic blocks in order, although the key's block can outlast a block around the decorator.

Django always ends the innermost block, whichever one exits. So a block that exits before a later one only waits in the
stack, and really ends when that one has ended. From the outermost, the stack has: open blocks, waiting blocks, the
key's block, and the view's blocks.
"""

from collections.abc import Callable
from functools import partial
from itertools import takewhile
from typing import Any

from django.db import transaction

from ..._database.drivers import Django
from ..._support.patches import patch

Exit = Callable[[], object]
"""Ends the innermost atomic block."""


def install() -> None:
    """Call this before any request, because a `with` statement looks up `__exit__` when it begins."""
    patch(transaction.Atomic, "__exit__", _exit_block)


class KeyBlock(transaction.Atomic):
    """The block that holds the key. It is open from its creation until `end` or `discard`.

    If a block around it exits first, `on_outer_exit` gets that exit, and whether it has an exception. It must pass the
    exit to `postpone`, or call it after `discard`.
    """

    def __init__(self, connection: Any, on_outer_exit: Callable[[Exit, bool], None], *, savepoint: bool) -> None:
        super().__init__(connection.alias, savepoint, durable=False)
        self.connection, self.on_outer_exit = connection, on_outer_exit
        self.__enter__()
        self.depth = len(connection.atomic_blocks)
        """The number of blocks up to and including this one."""

    def is_innermost(self) -> bool:
        return self in self.connection.atomic_blocks[-1:]

    def other_blocks(self) -> list[Any]:
        """Returns the blocks that would be open without a key, except those of a TestCase."""
        return [each for each in application_blocks(self.connection) if each is not self]

    def outer_blocks(self) -> list[Any]:
        return list(takewhile(lambda each: each is not self, application_blocks(self.connection)))

    def postpone(self, end: Exit) -> None:
        """Makes the nearest open block around this one end after it."""
        blocks = self.connection.atomic_blocks
        index = self.depth - self._count_waiting() - 2
        blocks[index] = _Waiting(blocks[index], end)

    def end(self, *, commit: bool) -> None:
        """Also ends the blocks that wait for this one. If the application has a block open inside it, this waits."""
        del self.on_outer_exit  # It would form a reference cycle.
        blocks = self.connection.atomic_blocks
        if self in blocks[:-1]:
            blocks[self.depth - 1] = _Waiting(self, partial(self._end, commit))
        else:
            self._end(commit)

    def discard(self) -> None:
        """Ends this block and the waiting ones without SQL, and marks the next block for rollback."""
        self.forget_savepoints()
        self.end(commit=False)

    def forget_savepoints(self) -> None:
        """Keeps this block and the waiting ones from using their savepoints, which would end every later one."""
        savepoints = self.connection.savepoint_ids
        end = self.depth - (len(self.connection.atomic_blocks) - len(savepoints))  # A transaction has no entry.
        for index in range(max(end - self._count_waiting() - 1, 0), end):
            savepoints[index] = None

    def _count_waiting(self) -> int:
        outer = reversed(self.connection.atomic_blocks[: self.depth - 1])
        return len(list(takewhile(lambda each: isinstance(each, _Waiting), outer)))

    def _end(self, commit: bool) -> None:
        if not commit:
            self.connection.needs_rollback = True
        self.__exit__(None, None, None)


class _Waiting(transaction.Atomic):
    """Takes the place of a block that has exited, but not yet ended."""

    def __init__(self, block: Any, end: Exit) -> None:
        super().__init__(block.using, block.savepoint, durable=False)
        self.end = end


def application_blocks(connection: Any) -> list[Any]:
    """Returns the blocks that have not exited, except those of a TestCase."""
    return [each for each in Django(connection).blocks() if not isinstance(each, _Waiting)]


def _exit_block(
    exit_block: Callable[..., None], block: Any, exc_type: object, exc_value: object, traceback: object
) -> None:
    connection: Any = transaction.get_connection(block.using)
    end: Exit = partial(exit_block, block, exc_type, exc_value, traceback)
    if isinstance(innermost := _innermost(connection), KeyBlock) and innermost is not block:
        end = partial(innermost.on_outer_exit, end, exc_type is not None)
    _end_with_waiting(connection, end)


def _end_with_waiting(connection: Any, end: Exit) -> None:
    try:
        end()
    finally:
        if isinstance(innermost := _innermost(connection), _Waiting):
            _end_with_waiting(connection, innermost.end)


def _innermost(connection: Any) -> object:
    return connection.atomic_blocks[-1] if connection.atomic_blocks else None
