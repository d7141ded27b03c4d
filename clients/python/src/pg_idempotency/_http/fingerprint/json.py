"""The canonical form of a JSON document, as docs/stored-format.md defines it.

json.loads needs up to 70 times the document's size and holds the GIL until it returns, so it only gets a small
document, or a small piece of a large one. This parser descends into each value that does not fit into a piece.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain

from .json_members import Members, Output
from .json_piece import Piece, read_piece
from .json_small import canonical_small
from .json_text import copy_string, decoded, escaped

_MAX_DEPTH = 200
_SMALL_BYTES = 256 * 1024
_MIN_PIECE_BYTES = 2048
_MAX_PIECE_BYTES = 32768
# The search for a piece may be wasted, so it covers at most this many bytes for each byte that has been parsed.
_LOOKAHEAD = 4
# Valid JSON cannot contain this byte. It marks a value that is too deep, which a duplicate name may still replace.
_TOO_DEEP = b"\0"

_SPACE = rb"[ \t\n\r]*+"
# No group here has a possessive quantifier, because before Python 3.11.5 it keeps the text of a repetition that failed.
_LITERAL = rb"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++|)(?:[eE][-+]?[0-9]++|)|true|false|null"
# A string without escapes. Here and below, the bounds only keep each match short; longer input takes more steps.
_PLAIN_STRING = rb'"[^"\\\0-\x1f]{0,256}+"'
# Group 1 is a whole simple value. Group 2 opens an array, an object or any other string.
_VALUE = re.compile(rb'%b(?:(%b|%b)|([\[{"]))%b' % (_SPACE, _PLAIN_STRING, _LITERAL, _SPACE))
_PLAIN_NAME = re.compile(rb"%b(%b)%b:" % (_SPACE, _PLAIN_STRING, _SPACE))
# Simple array elements, each with its comma. Their strings have no spaces, so all white space can be deleted.
_ELEMENTS = re.compile(rb'(?:%b(?:%b|"[^"\\\0- ]{0,64}+"|\[]|\{})%b,){1,1024}' % (_SPACE, _LITERAL, _SPACE))


def canonical_json(document: bytes) -> Iterable[bytes | bytearray]:
    """Returns the canonical form in chunks. Raises ValueError or RecursionError if there is none."""
    if len(document) <= _SMALL_BYTES:
        with suppress(ValueError, RecursionError):
            return [canonical_small(document, _MAX_DEPTH)]
    # Validates the UTF-8.
    for _ in decoded(document):
        pass
    output = [bytearray()]
    if _Parser(document).copy_value(0, 0, output) != len(document) or any(_TOO_DEEP in part for part in output):
        raise ValueError("not a JSON document, or nested too deeply")
    return chain.from_iterable(map(escaped, output))


class _Parser:
    def __init__(self, source: bytes) -> None:
        self._source = source
        self._searched = 0

    def copy_value(self, position: int, depth: int, output: Output) -> int:
        """Appends the value, in which characters after "~" may be unescaped. Returns the position of the next token.

        Each level of nesting takes only one stack frame, because a RecursionError changes the digest.
        """
        source = self._source
        token = _VALUE.match(source, position)
        if not token:
            raise ValueError("expected a value")
        if depth > _MAX_DEPTH:
            output[-1] += _TOO_DEEP
        position, opening = token.end(), token[2]
        if not opening:
            output[-1] += token[1]
            return position
        if opening == b'"':
            return self._skip_space(copy_string(source, token.end(2), output[-1]))
        output[-1] += opening
        closing = b"]" if opening == b"[" else b"}"
        if source.startswith(closing, position):
            output[-1] += closing
            return self._skip_space(position + 1)
        members = Members() if opening == b"{" else None
        # A piece's size is proportional to the bytes parsed since `origin`, which is the container's start or the last
        # failure to read a piece. So a small container needs no search, and failures cannot follow each other closely.
        origin = position
        while True:
            while not members and depth < _MAX_DEPTH and (elements := _ELEMENTS.match(source, position)):
                output[-1] += elements[0].translate(None, b" \t\n\r")
                position = elements.end()
            piece, size = None, _LOOKAHEAD * (position - origin)
            if size >= _MIN_PIECE_BYTES and not (piece := self._read_piece(position, size, opening + closing, depth)):
                origin = position
            if piece:
                position += piece.length
                if members:
                    members.add_sorted(*piece.members())
                else:
                    output[-1] += piece.elements() + b","
            elif members:
                name, value = bytearray(), [bytearray()]
                position = self.copy_value(self._copy_name(position, name), depth + 1, value)
                members.add(name, value)
            else:
                position = self.copy_value(position, depth + 1, output)
                output[-1] += b","
            if not source.startswith(b",", position):
                break
            position += 1
        if members:
            members.write(output)
        output[-1][-1:] = closing  # Replaces the last item's comma.
        return self._skip_space(self._expect(closing, position))

    def _read_piece(self, position: int, size: int, brackets: bytes, depth: int) -> Piece | None:
        # Without a limit for the whole document, every level of nesting could search the same bytes.
        if self._searched > _LOOKAHEAD * (position + _MAX_PIECE_BYTES):
            return None
        size = min(size, _MAX_PIECE_BYTES)
        self._searched += size
        return read_piece(self._source[position : position + size], brackets, _MAX_DEPTH - depth - 1)

    def _copy_name(self, position: int, output: bytearray) -> int:
        """Appends a member's name. Returns the position after the colon."""
        if name := _PLAIN_NAME.match(self._source, position):
            output += name[1]
            return name.end()
        position = copy_string(self._source, self._expect(b'"', self._skip_space(position)), output)
        return self._expect(b":", self._skip_space(position))

    def _expect(self, token: bytes, position: int) -> int:
        if not self._source.startswith(token, position):
            raise ValueError(f"expected {token!r}")
        return position + 1

    def _skip_space(self, position: int, pattern: re.Pattern[bytes] = re.compile(_SPACE)) -> int:
        return space.end() if (space := pattern.match(self._source, position)) else position
