"""The canonical form of a small JSON document, computed by the C code of the json module.

This is only a fast path: it avoids running Python code for each token. The parser in json.py gives the same result.
"""

import json
import re
from array import array
from functools import cache
from itertools import accumulate
from json.encoder import encode_basestring_ascii

# A number passes through the json module as a string between these sentinels, so that it stays as it was written.
_SENTINEL, _as_written = b"\\u0001", "\1{}\1\1".format
_NEGATIVE_ZERO = re.compile(rb"-0(?![^\s,\]}])")
# Names that consist of these characters sort the same with and without their quotes and escapes.
_PLAIN = bytes(set(range(ord("#"), ord("~") + 1)) - set(b"\\[]{}:,")) + b"\t\n\r"
_DEPTH_STEPS = bytes.maketrans(b"[{]}", b"\1\1\xff\xff")
_ENCODERS = [json.JSONEncoder(sort_keys=sort, separators=(",", ":"), check_circular=False) for sort in (True, False)]


def canonical_small(document: bytes, max_depth: int) -> bytes:
    """Returns the canonical form, by decoding the document and encoding it with sorted names.

    Raises ValueError if the document is invalid, or if only the incremental parser can decide.
    """
    structure = _structure(document)
    if (b"\\" in document and _SENTINEL in document) or _may_exceed(structure, max_depth):
        raise ValueError("the document contains the sentinel, or may be nested too deeply")
    # sort_keys could put a name with characters outside _PLAIN in the wrong order, so the decoder sorts instead.
    has_unusual_name = b'":' in structure
    value = _decoder(has_unusual_name, bool(_NEGATIVE_ZERO.search(document))).decode(document.decode())
    text = _ENCODERS[has_unusual_name].encode(value).encode()
    # Turns the strings between sentinels back into numbers.
    return text.replace(b'"' + _SENTINEL, b"").replace(_SENTINEL * 2 + b'"', b"") if b"\\" in text else text


def _structure(document: bytes) -> bytes:
    """Reduces a valid document to its brackets and colons, and a quote for each string with a byte outside `_PLAIN`.

    For example, {"a": [1], "b c": 2} becomes {:[]":}.
    """
    if b"\\" in document:
        document = document.replace(b"\\\\", b" ").replace(b'\\"', b" ")
    pieces = document.translate(None, _PLAIN).replace(b'""', b"").split(b'"')
    return b'"'.join(pieces[::2]).translate(None, b" ,")


def _may_exceed(structure: bytes, max_depth: int) -> bool:
    """Whether the nesting may exceed `max_depth`. The depth is a running sum of +1 and -1 for the brackets."""
    steps = structure.translate(_DEPTH_STEPS, b'":').replace(b"\1\xff", b"")  # Dropping the innermost level saves time.
    return len(steps) >= max_depth and max(accumulate(array("b", steps))) >= max_depth


@cache
def _decoder(sorts: bool, has_negative_zero: bool) -> json.JSONDecoder:
    """Returns a decoder that preserves the text of numbers, and with `sorts` orders members by their escaped names.

    Integers need sentinels only if the document has -0, which int() would change. int() also rejects NaN and Infinity.
    """
    parse_int = _as_written if has_negative_zero else None
    hook = (lambda value: {name: value[name] for name in sorted(value, key=encode_basestring_ascii)}) if sorts else None
    return json.JSONDecoder(object_hook=hook, parse_int=parse_int, parse_float=_as_written, parse_constant=int)
