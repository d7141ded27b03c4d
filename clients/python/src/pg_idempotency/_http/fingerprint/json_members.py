"""Sorts the members of a JSON object, and keeps the last of each name.

Members are kept as lines in sorted runs that are then merged, because a Python object for each member of a large
document would need many times its size.
"""

import heapq
from collections.abc import Iterable, Iterator
from io import BytesIO
from operator import itemgetter

from .json_text import escaped, is_escaped

Output = list[bytearray]
"""Text in consecutive buffers, so that a large value can move without being copied."""
_Member = tuple[bytes, bytes, bytes | Output]
"""The sort key, the name and the value, each as a line. A large member has an `Output` with all its text instead."""

_RUN_BYTES = 16384
_COLON, _COMMA = b":,"


class Members:
    def __init__(self) -> None:
        self._runs: list[Iterable[_Member]] = []
        self._batch: dict[bytes, _Member] = {}
        self._batch_bytes = 0

    def add(self, name: bytearray, value: Output) -> None:
        key, size = _key(name), len(name) + len(value[0])
        if len(value) > 1 or size > _RUN_BYTES:
            self._batch[key] = key, b"", [name, bytearray(b":"), *value]
            return
        self._batch[key] = key, bytes(name) + b"\n", bytes(value[0]) + b"\n"
        self._batch_bytes += size
        if self._batch_bytes > _RUN_BYTES:
            self._end_batch()

    def add_sorted(self, names: bytes, values: bytes) -> None:
        """Adds members that are in order and have distinct names. Each name and each value is a line."""
        self._end_batch()
        self._runs.append(_read_run(names, values))

    def write(self, output: Output) -> None:
        """Appends the members, each followed by a comma."""
        members: Iterable[_Member] = sorted(self._batch.values())
        if self._runs:  # The merge is stable, so the last member of each name comes first.
            members = heapq.merge(members, *reversed(self._runs), key=itemgetter(0))
        buffer, previous = output[-1], None
        for key, name, value in members:
            if key == previous:
                continue
            previous = key
            if isinstance(value, bytes):
                buffer += name
                buffer[-1] = _COLON
                buffer += value
                buffer[-1] = _COMMA
            else:
                output += value
                buffer = output[-1]
                buffer.append(_COMMA)

    def _end_batch(self) -> None:
        names, values = [], []
        for key, name, value in sorted(self._batch.values()):
            if isinstance(value, bytes):
                names.append(name)
                values.append(value)
            else:
                self._runs.append([(key, name, value)])
        if names:
            self._runs.append(_read_run(b"".join(names), b"".join(values)))
        self._batch, self._batch_bytes = {}, 0


def _read_run(names: bytes, values: bytes) -> Iterator[_Member]:
    """As a generator, this frees the run as soon as the merge has consumed it."""
    keys = BytesIO(names) if is_escaped(names) else (_key(line[:-1]) for line in BytesIO(names))
    yield from zip(keys, BytesIO(names), BytesIO(values), strict=True)


def _key(name: bytes | bytearray) -> bytes:
    """Returns a member's sort key, which is its quoted and escaped name as a line."""
    if is_escaped(name):
        return b"".join((name, b"\n"))
    key = BytesIO()
    key.writelines(escaped(name))
    key.write(b"\n")
    return key.getvalue()
