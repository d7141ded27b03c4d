"""The canonical form of a query string or a form, as docs/stored-format.md defines it.

Pairs are sorted in small batches that are then merged, because a Python object for each pair of a large body would
need many times the body's size.
"""

import heapq
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from io import BytesIO
from itertools import islice
from operator import itemgetter
from urllib.parse import quote, unquote_to_bytes

Pair = tuple[bytes, bytes]

_STEP_BYTES = 65536
_STEP_PAIRS = 4096
_needs_no_escape = re.compile(rb"[A-Za-z0-9_.~/-]{0,4096}").fullmatch
# Text as a browser usually sends it, which differs from the canonical form only in "+" and "%2F". Its other escapes
# are in uppercase, and stand for bytes that the canonical form escapes too.
_is_nearly_canonical = re.compile(
    rb"(?:[A-Za-z0-9_.~/+-]++|%(?:[0189A-F][0-9A-F]|2[0-9A-CF]|3[A-F]|[46]0|5[B-E]|7[B-DF]))*+"
).fullmatch


def canonical_query(data: bytes) -> Iterator[bytes | memoryview]:
    """Yields the canonical form of URL-encoded data in chunks."""
    runs, start = [], 0
    while start < len(data):
        end = data.find(b"&", start + _STEP_BYTES)
        end = len(data) if end < 0 else end
        runs.append(_sort((pair.partition(b"=")[::2] for pair in data[start:end].split(b"&") if pair), encoded=True))
        start = end
    return _merge(runs)


def canonical_pairs(pairs: Iterable[Pair]) -> Iterator[bytes | memoryview]:
    """Yields the canonical form of decoded names and values in chunks."""
    runs, remaining = [], iter(pairs)
    while batch := list(islice(remaining, _STEP_PAIRS)):
        runs.append(_sort(batch, encoded=False))
    return _merge(runs)


def _sort(pairs: Iterable[Pair], *, encoded: bool) -> BytesIO:
    """Sorts one batch of pairs for `_merge`.

    Returns two lines for each name, in order: the name, and its values joined with "&".
    """
    groups = defaultdict(list)
    for name, value in pairs:
        groups[_escape(name, encoded)].append(value and _escape(value, encoded))
    run = BytesIO()
    for name in sorted(groups):
        run.writelines((name, b"\n", b"&".join(groups[name]), b"\n"))
    run.seek(0)
    return run


def _merge(runs: list[BytesIO]) -> Iterator[bytes | memoryview]:
    """Merges the sorted batches, and yields "name=value&name=value" in chunks."""
    # The line break sorts before every escaped character, so it does not change the order of the names.
    separator = b""
    for line, values in heapq.merge(*(zip(run, run, strict=True) for run in runs), key=itemgetter(0)):
        name = memoryview(line)[:-1]
        if b"&" in values:
            values = values.replace(b"&", b"&" + name + b"=")
        yield from (separator, name, b"=", memoryview(values)[:-1])
        separator = b"&"


def _escape(data: bytes, encoded: bool) -> bytes:
    """Percent-encodes data in the canonical way, in pieces. If it is already `encoded`, decodes it first."""
    if _needs_no_escape(data):
        return data
    if len(data) <= _STEP_BYTES:
        return _escape_piece(data, encoded)
    escaped, start = BytesIO(), 0
    while start < len(data):
        end = start + _STEP_BYTES
        if (percent := data.find(b"%", end - 2, end)) >= 0:  # Keeps %XX in one piece.
            end = percent
        escaped.write(_escape_piece(data[start:end], encoded))
        start = end
    return escaped.getvalue()


def _escape_piece(data: bytes, encoded: bool) -> bytes:
    if encoded and _is_nearly_canonical(data):
        return data.replace(b"+", b"%20").replace(b"%2F", b"/")
    return quote(unquote_to_bytes(data.replace(b"+", b" ")) if encoded else data).encode()
