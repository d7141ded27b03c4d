"""The canonical form of a small JSON document, computed by the C code of the json module.

This avoids running Python code for each token. The parser in json.py gives the same result, and uses these functions
for the pieces of a large document.
"""

import json
import re
from array import array
from functools import cache
from itertools import accumulate
from json.encoder import encode_basestring_ascii
from typing import NamedTuple

from .json_text import to_utf8

# A number passes through the json module as a string, so that it stays as it was written. One sentinel, U+0001, marks
# the start of that string, and two mark its end. `decoder_for` rejects data that could contain a sentinel itself.
_SENTINEL, _as_written = b"\\u0001", "\1{}\1\1".format
_NEGATIVE_ZERO = re.compile(rb"-0(?![^\s,\]}])")
# Names that consist of these characters sort the same with and without their quotes and escapes.
_PLAIN = bytes(set(range(ord("#"), ord("~") + 1)) - set(b"\\[]{}:,")) + b"\t\n\r"
_DEPTH_STEPS = bytes.maketrans(b"[{]}", b"\1\1\xff\xff")


class Outline(NamedTuple):
    structure: bytes
    """The brackets, colons and commas outside strings, and a quote for each of `strings`.

    For example, {"a": [1], "b c": 2} has the structure {:[],":}.
    """
    strings: list[bytes]
    """The bytes outside `_PLAIN` of each string that has any."""
    has_unusual_name: bool
    """Whether sort_keys could put a name in the wrong order, so that the decoder must sort instead."""


def canonical_small(document: bytes, max_depth: int) -> bytes:
    """Returns the canonical form, by decoding the document and encoding it with sorted names.

    Raises ValueError if the document is invalid, or if only the incremental parser can decide.
    """
    outline = outline_of(document)
    if len(outline.structure) >= max_depth and max(depths(outline.structure)) >= max_depth:
        raise ValueError("the document may be nested too deeply")
    return encode(decoder_for(document, outline).decode(document.decode()), outline.has_unusual_name, True)


def outline_of(data: bytes) -> Outline:
    """Outlines valid JSON, which may be cut off anywhere."""
    if b"\\" in data:  # After this, every quote starts or ends a string.
        data = data.replace(b"\\\\", b"  ").replace(b'\\"', b"  ")
    # Plain strings become empty and are dropped. The rest alternates between structure and the content of a string.
    pieces = data.translate(None, _PLAIN).replace(b'""', b"").split(b'"')
    structure = b'"'.join(pieces[::2]).translate(None, b" ")
    return Outline(structure, pieces[1::2], b'":' in structure)


def depths(structure: bytes) -> set[int]:
    """Returns the levels of nesting that occur, counted from 0 at the start.

    To save time, this skips containers that contain no other container. So the maximum may be one too low.
    """
    steps = structure.translate(_DEPTH_STEPS, b'":,').replace(b"\1\xff", b"")
    return set(accumulate(array("b", steps), initial=0))


def decoder_for(data: bytes, outline: Outline) -> json.JSONDecoder:
    if b"\\" in data and _SENTINEL in data:
        raise ValueError("the document contains the sentinel")
    return _decoder(outline.has_unusual_name, bool(_NEGATIVE_ZERO.search(data)))


def encode(value: object, is_sorted: bool, ensure_ascii: bool) -> bytes:
    return _restore_numbers(to_utf8(_encoder(is_sorted, ensure_ascii).encode(value)))


def encode_lines(values: list[object], is_sorted: bool, ensure_ascii: bool) -> bytes:
    """Encodes each value as a line."""
    # One call encodes all values. A lone sentinel follows each, and becomes its line break.
    separated: list[object] = ["\1"] * (2 * len(values))
    separated[::2] = values
    text = to_utf8(_encoder(is_sorted, ensure_ascii).encode(separated)[1:-1] + ",")
    return _restore_numbers(text.replace(b',"%b",' % _SENTINEL, b"\n"))


def _restore_numbers(text: bytes) -> bytes:
    """Turns the strings between sentinels back into numbers."""
    if b"\\" in text and len(opened := text.replace(b'"' + _SENTINEL, b"")) < len(text):
        return opened.replace(_SENTINEL * 2 + b'"', b"")
    return text


@cache
def _encoder(is_sorted: bool, ensure_ascii: bool) -> json.JSONEncoder:
    return json.JSONEncoder(
        sort_keys=not is_sorted, ensure_ascii=ensure_ascii, separators=(",", ":"), check_circular=False
    )


@cache
def _decoder(sorts: bool, has_negative_zero: bool) -> json.JSONDecoder:
    """Returns a decoder that preserves the text of numbers, and with `sorts` orders members by their escaped names.

    Integers need sentinels only if the document has -0, which int() would change. int() also rejects NaN and Infinity.
    """
    parse_int = _as_written if has_negative_zero else None
    hook = (lambda value: {name: value[name] for name in sorted(value, key=encode_basestring_ascii)}) if sorts else None
    return json.JSONDecoder(object_hook=hook, parse_int=parse_int, parse_float=_as_written, parse_constant=int)
