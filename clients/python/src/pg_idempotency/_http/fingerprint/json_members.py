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
        # The batch: the unsorted members since the last run. It is lines too, because every open object has one.
        self._names, self._values = bytearray(), bytearray()

    def add(self, name: bytearray, value: Output) -> None:
        if len(value) > 1 or len(name) + len(value[0]) > _RUN_BYTES:
            self._end_batch()
            self._runs.append([(_key(name), b"", [name, bytearray(b":"), *value])])
            return
        self._names += name + b"\n"
        self._values += value[0] + b"\n"
        if len(self._names) + len(self._values) > _RUN_BYTES:
            self._end_batch()

    def add_sorted(self, names: bytes, values: bytes) -> None:
        """Adds members that are in order and have distinct names. Each name and each value is a line."""
        self._end_batch()
        self._runs.append(_read_run(names, values))

    def write(self, output: Output) -> None:
        """Appends the members, each followed by a comma."""
        members: Iterable[_Member] = self._sorted_batch()
        if self._runs:
            # The merge is stable and gets the latest run first, so the last member of each name comes first.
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
                buffer = _move(value, output)
                buffer.append(_COMMA)

    def _end_batch(self) -> None:
        if self._names:
            _, names, values = zip(*self._sorted_batch(), strict=True)
            self._runs.append(_read_run(b"".join(names), b"".join(values)))
            self._names, self._values = bytearray(), bytearray()

    def _sorted_batch(self) -> list[tuple[bytes, bytes, bytes]]:
        if not self._names:
            return []
        names, values = bytes(self._names).splitlines(True), bytes(self._values).splitlines(True)
        keys = names if is_escaped(self._names) else [_key(name[:-1]) for name in names]
        return sorted({member[0]: member for member in zip(keys, names, values, strict=True)}.values())


def _move(parts: Output, output: Output) -> bytearray:
    """Appends the parts, and returns the last buffer.

    Small parts are copied. Otherwise, every object around a large value would leave three tiny buffers.
    """
    for part in parts:
        if len(part) > _RUN_BYTES:
            output.append(part)
        else:
            output[-1] += part
    return output[-1]


def _read_run(names: bytes, values: bytes) -> Iterator[_Member]:
    """As a generator, this frees the run as soon as the merge has consumed it."""
    names_are_keys = is_escaped(names)
    for name, value in zip(BytesIO(names), BytesIO(values), strict=True):
        yield name if names_are_keys else _key(name[:-1]), name, value


def _key(name: bytes | bytearray) -> bytes:
    """Returns a member's sort key, which is its quoted and escaped name as a line. It can be six times as long."""
    if is_escaped(name):
        return b"".join((name, b"\n"))
    key = BytesIO()
    key.writelines(escaped(name))
    key.write(b"\n")
    return key.getvalue()
