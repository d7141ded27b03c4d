"""The canonical form of a small JSON document, computed by the C code of the json module."""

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
    """Raises ValueError if the document is invalid, or if only the incremental parser can decide."""
    structure = _structure(document)
    if (b"\\" in document and _SENTINEL in document) or _may_exceed(structure, max_depth):
        raise ValueError("the document contains the sentinel, or may be nested too deeply")
    has_unusual_name = b'":' in structure
    value = _decoder(has_unusual_name, bool(_NEGATIVE_ZERO.search(document))).decode(document.decode())
    text = _ENCODERS[has_unusual_name].encode(value).encode()
    return text.replace(b'"' + _SENTINEL, b"").replace(_SENTINEL * 2 + b'"', b"") if b"\\" in text else text


def _structure(document: bytes) -> bytes:
    """Returns the brackets and colons of a valid document, and a quote for each string that is not plain."""
    if b"\\" in document:
        document = document.replace(b"\\\\", b" ").replace(b'\\"', b" ")
    pieces = document.translate(None, _PLAIN).replace(b'""', b"").split(b'"')
    return b'"'.join(pieces[::2]).translate(None, b" ,")


def _may_exceed(structure: bytes, max_depth: int) -> bool:
    steps = structure.translate(_DEPTH_STEPS, b'":').replace(b"\1\xff", b"")  # Dropping the innermost level saves time.
    return len(steps) >= max_depth and max(accumulate(array("b", steps))) >= max_depth


@cache
def _decoder(sorts: bool, has_negative_zero: bool) -> json.JSONDecoder:
    """int() is faster than a mark, and changes no other integer."""
    parse_int = _as_written if has_negative_zero else None
    hook = (lambda value: {name: value[name] for name in sorted(value, key=encode_basestring_ascii)}) if sorts else None
    return json.JSONDecoder(object_hook=hook, parse_int=parse_int, parse_float=_as_written, parse_constant=int)
