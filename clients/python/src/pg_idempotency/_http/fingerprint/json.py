"""The canonical form of a JSON document, as docs/stored-format.md defines it.

json.loads needs up to 70 times the document's size and holds the GIL until it returns, so only a small document uses
it. This parser copies tokens into one buffer instead, and each of its steps is short.
"""

import codecs
import heapq
import json
import re
from array import array
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import groupby

from .json_small import canonical_small

_MAX_DEPTH = 200
_SMALL_BYTES = 256 * 1024
_STEP_BYTES = 65536
_STEP_MEMBERS = 4096
# Valid JSON cannot contain this byte. It marks a value that is too deep, which a duplicate name may still replace.
_TOO_DEEP = b"\0"

_SPACE = rb"[ \t\n\r]*+"
_LITERAL = rb"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?+(?:[eE][-+]?[0-9]++)?+|true|false|null"
# A string without escapes. Here and below, the bounds only keep each match short; longer input takes more steps.
_PLAIN_STRING = rb'"[^"\\\0-\x1f]{0,4096}+"'
# Group 1 is a whole simple value. Group 2 opens an array, an object or any other string.
_VALUE = re.compile(rb'%b(?:(%b|%b)|([\[{"]))%b' % (_SPACE, _PLAIN_STRING, _LITERAL, _SPACE))
# Simple array elements, each with its comma. Their strings have no spaces, so all white space can be deleted.
_ELEMENTS = re.compile(rb'(?:%b(?:%b|"[^"\\\0- ]{0,64}+"|\[]|\{})%b,){1,1024}+' % (_SPACE, _LITERAL, _SPACE))
# An object's member with a plain name (group 1) and a simple value (group 2).
_MEMBER = re.compile(
    rb"%b(%b)%b:%b(%b|%b)%b" % (_SPACE, _PLAIN_STRING, _SPACE, _SPACE, _PLAIN_STRING, _LITERAL, _SPACE)
)
_STRING_PART = re.compile(rb'(?:[^"\\\0-\x1f]{1,256}+|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4}){1,256}+')
_ESCAPES = re.compile(rb"(?:\\u....|\\.)++")
_UNESCAPED = re.compile(r"[^\0-~]+")


def canonical_json(document: bytes) -> Iterator[bytes]:
    """Yields the canonical form in chunks. Raises ValueError or RecursionError if there is none."""
    if len(document) <= _SMALL_BYTES:
        with suppress(ValueError, RecursionError):
            return iter([canonical_small(document, _MAX_DEPTH)])
    # Validates the UTF-8.
    for _ in _decoded(document):
        pass
    output = bytearray()
    if _copy_value(document, 0, 0, output) != len(document) or _TOO_DEEP in output:
        raise ValueError("not a JSON document, or nested too deeply")
    return _escaped(output)


def _copy_value(source: bytes, position: int, depth: int, output: bytearray) -> int:
    """Appends the value, leaving characters after "~" unescaped. Returns the position of the next token."""
    token = _VALUE.match(source, position)
    if not token:
        raise ValueError("expected a value")
    if depth > _MAX_DEPTH:
        output += _TOO_DEEP
    position, opening = token.end(), token[2]
    if not opening:
        output += token[1]
        return position
    if opening == b'"':
        return _copy_string(source, token.end(2), output)
    output += opening
    closing, shallow = b"]" if opening == b"[" else b"}", depth < _MAX_DEPTH
    if source.startswith(closing, position):
        output += closing
        return _skip_space(source, position + 1)
    # The offsets in `output` of each member and of the end of its name, for sorting. _ELEMENTS and _MEMBER match simple
    # values directly, which saves a recursive call for each.
    starts, name_ends = array("I"), array("I")
    while True:
        if opening == b"[":
            while shallow and (elements := _ELEMENTS.match(source, position)):
                output += elements[0].translate(None, b" \t\n\r")
                position = elements.end()
            position = _copy_value(source, position, depth + 1, output)
        elif shallow and (member := _MEMBER.match(source, position)):
            starts.append(len(output))
            output += member[1]
            name_ends.append(len(output))
            output += b":" + member[2]
            position = member.end()
        else:
            starts.append(len(output))
            position = _copy_string(source, _expect(b'"', source, _skip_space(source, position)), output)
            name_ends.append(len(output))
            output += b":"
            position = _copy_value(source, _expect(b":", source, position), depth + 1, output)
        output += b","
        if not source.startswith(b",", position):
            break
        position += 1
    if shallow and len(starts) > 1:
        _sort_members(output, starts, name_ends)
    output[-1:] = closing
    return _skip_space(source, _expect(closing, source, position))


def _expect(token: bytes, source: bytes, position: int) -> int:
    if not source.startswith(token, position):
        raise ValueError(f"expected {token!r}")
    return position + 1


def _skip_space(source: bytes, position: int, pattern: re.Pattern[bytes] = re.compile(_SPACE)) -> int:
    return space.end() if (space := pattern.match(source, position)) else position


def _copy_string(source: bytes, position: int, output: bytearray) -> int:
    """Appends the string whose opening quote precedes `position`, with canonical escapes.

    Returns the position of the next token.
    """
    output += b'"'
    while part := _STRING_PART.match(source, position):
        output += _ESCAPES.sub(lambda escapes: _escape(json.loads(b'"%b"' % escapes[0])).encode(), part[0])
        position = part.end()
    output += b'"'
    return _skip_space(source, _expect(b'"', source, position))


def _sort_members(output: bytearray, starts: "array[int]", name_ends: "array[int]") -> None:
    """Sorts the members at the end of `output`, each followed by a comma, and keeps the last of each name."""

    def name(index: int) -> bytearray:
        """Returns a member's sort key, which is its quoted and escaped name."""
        raw = output[starts[index] : name_ends[index]]
        if raw.isascii() and 0x7F not in raw:  # DEL is the only ASCII character after "~".
            return raw
        escaped = bytearray()
        for chunk in _escaped(raw):
            escaped += chunk
        return escaped

    starts.append(len(output))
    members = bytearray()
    with memoryview(output) as view:
        for _, duplicates in groupby(_sorted(len(name_ends), name), name):
            last = max(duplicates)
            members += view[starts[last] : starts[last + 1]]
    output[starts[0] :] = members


def _sorted(count: int, key: Callable[[int], bytearray]) -> Iterable[int]:
    """Sorts range(count) without holding all keys in memory."""
    if count <= _STEP_MEMBERS:
        return sorted(range(count), key=key)
    steps = (range(start, min(start + _STEP_MEMBERS, count)) for start in range(0, count, _STEP_MEMBERS))
    return heapq.merge(*(array("I", sorted(step, key=key)) for step in steps), key=key)


def _decoded(data: bytes | bytearray) -> Iterator[str]:
    chunks = (bytes(data[start : start + _STEP_BYTES]) for start in range(0, len(data), _STEP_BYTES))
    return codecs.iterdecode(chunks, "utf-8")


def _escaped(data: bytearray) -> Iterator[bytes]:
    """Yields the data in chunks, with a JSON escape for each character after "~"."""
    return (_UNESCAPED.sub(lambda run: _escape(run[0]), text).encode() for text in _decoded(data))


def _escape(text: str) -> str:
    return json.dumps(text)[1:-1]
