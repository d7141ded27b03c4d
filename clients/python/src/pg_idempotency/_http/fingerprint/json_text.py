"""The strings of a large JSON document.

Escapes make text up to six times as long. Text that would grow much stays in UTF-8 until it is hashed.
"""

import codecs
import json
from collections.abc import Iterable, Iterator
from json.encoder import encode_basestring, encode_basestring_ascii

_FIRST_STEP_BYTES = 256
_STEP_BYTES = 32768
_DEL = 0x7F  # The only ASCII character after "~".
_read_string = json.JSONDecoder().raw_decode


def copy_string(source: bytes, position: int, output: bytearray) -> int:
    """Appends the string whose opening quote precedes `position`. Returns the position after its closing quote."""
    output += b'"'
    size = _FIRST_STEP_BYTES
    while position < len(source):
        part = _string_part(source, position, size)
        text = f'"{part.decode()}"'
        value, end = _read_string(text)  # Stops before the added quote if the string ends in this part.
        if is_last := end < len(text):
            text = text[:end]
            part = text[1:-1].encode()
        position += len(part)
        encode = encode_basestring_ascii if grows_little(part, text) else encode_basestring
        output += to_utf8(encode(value)[1:-1])
        if is_last:
            output += b'"'
            return position + 1
        size = min(4 * size, _STEP_BYTES)
    raise ValueError("unterminated string")


def _string_part(source: bytes, start: int, size: int) -> bytes:
    """Returns about `size` bytes that end neither inside a character nor inside an escape."""
    end = start + size
    while end < len(source) and source[end] & 0xC0 == 0x80:
        end += 1
    part = source[start:end]
    backslash = part.rfind(b"\\", -len(r"\u000"))
    # An escape that starts in the last 5 bytes may be incomplete, so it is left for the next part. The backslash
    # starts an escape only if an even number of backslashes precedes it.
    if backslash > 0 and end < len(source) and (backslash - len(part[:backslash].rstrip(b"\\"))) % 2 == 0:
        return part[:backslash]
    return part


def grows_little(data: bytes, text: str) -> bool:
    """Whether escapes add at most a third to `data`, whose decoded form is `text`."""
    # An escape adds at most 4 bytes for each UTF-8 continuation byte, and 5 bytes to a DEL.
    growth = 4 * (len(data) - len(text)) + (5 * data.count(_DEL) if _DEL in data else 0)
    return 3 * growth <= len(data)


def to_utf8(text: str) -> bytes:
    """Encodes JSON text. A lone surrogate gets its escape."""
    return text.encode(errors="backslashreplace")


def decoded(data: bytes | bytearray) -> Iterator[str]:
    chunks = (bytes(data[start : start + _STEP_BYTES]) for start in range(0, len(data), _STEP_BYTES))
    return codecs.iterdecode(chunks, "utf-8")


def is_escaped(data: bytes | bytearray) -> bool:
    return data.isascii() and _DEL not in data


def escaped(data: bytes | bytearray) -> Iterable[bytes | bytearray]:
    """Returns a part of the canonical form in chunks, with a JSON escape for each character after "~"."""
    if is_escaped(data):
        return [data]
    return map(_escape, decoded(data) if len(data) > _STEP_BYTES else [data.decode()])


def _escape(text: str) -> bytes:
    if text.isascii() and chr(_DEL) not in text:
        return text.encode()
    # The text is already JSON, so the escapes that the encoder adds to its quotes and backslashes are undone.
    # That is faster than running Python code for each character.
    return encode_basestring_ascii(text)[1:-1].encode().replace(b'\\"', b'"').replace(b"\\\\", b"\\")
