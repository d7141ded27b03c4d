"""The request fingerprint. docs/http.md defines it; a change would turn retries of stored keys into mismatches."""

import json
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from typing import NamedTuple, NoReturn
from urllib.parse import quote, unquote_to_bytes

FORM = "application/x-www-form-urlencoded"
MULTIPART = "multipart/form-data"
_MAX_PARSED_BYTES = 16 * 1024 * 1024
_MAX_DEPTH = 200


class Part(NamedTuple):
    """A part of a multipart form. A part without a file name is a plain field."""

    name: str
    chunks: Iterable[bytes]
    filename: str | None = None
    content_type: str | None = None


def fingerprint(method: str, path: str | bytes, query: bytes, body: str) -> dict[str, str]:
    """Identifies a request by its percent-decoded path, raw query string, and `body_digest` or `multipart_digest`."""
    return {"method": method, "path": quote(path), "query": form_digest(_pairs(query)), "body": body}


def media_type(content_type: str | None) -> str:
    return (content_type or "").partition(";")[0].strip().lower()


def body_digest(content_type: str | None, body: bytes) -> str:
    """Hashes a body other than a multipart form."""
    media = media_type(content_type)
    if len(body) <= _MAX_PARSED_BYTES:
        if media == FORM:
            return form_digest(_pairs(body))
        if media == "application/json" or media.endswith("+json"):
            with suppress(ValueError, RecursionError):
                return _digest("json", _canonical(_DECODER.decode(body.decode()), 0).encode())
    return _digest("bytes", body)


def form_digest(pairs: Iterable[tuple[bytes, bytes]], kind: str = "form") -> str:
    encoded = sorted(((quote(name), quote(value)) for name, value in pairs), key=lambda pair: pair[0])
    return _digest(kind, "&".join(f"{name}={value}" for name, value in encoded).encode())


def multipart_digest(parts: Iterable[Part]) -> str:
    """Hashes a multipart form, one chunk at a time."""
    fields, files = [], []
    for part in parts:
        content = sha256()
        for chunk in part.chunks:
            content.update(chunk)
        if filename := (part.filename or "").replace("\\", "/").rpartition("/")[2]:
            media = media_type(part.content_type) or "text/plain"
            files.append((part.name.encode(), f"{content.hexdigest()} {media} {filename}".encode()))
        else:
            fields.append((part.name.encode(), content.hexdigest().encode()))
    return form_digest(fields + files, "multipart")


def _digest(kind: str, data: bytes) -> str:
    return f"{kind}:{sha256(data).hexdigest()}"


def _pairs(data: bytes) -> Iterable[tuple[bytes, bytes]]:
    for pair in filter(None, data.replace(b"+", b" ").split(b"&")):
        name, _, value = pair.partition(b"=")
        yield unquote_to_bytes(name), unquote_to_bytes(value)


class _Number(str):
    """A JSON number as it was written."""


def _not_json(constant: str) -> NoReturn:
    raise ValueError(constant)


_DECODER = json.JSONDecoder(parse_int=_Number, parse_float=_Number, parse_constant=_not_json)


def _canonical(value: object, depth: int) -> str:
    if depth > _MAX_DEPTH:
        raise ValueError("nested too deeply")
    if isinstance(value, dict):
        members = [f"{json.dumps(name)}:{_canonical(member, depth + 1)}" for name, member in value.items()]
        return "{" + ",".join(sorted(members)) + "}"
    if isinstance(value, list):
        return "[" + ",".join([_canonical(element, depth + 1) for element in value]) + "]"
    return value if isinstance(value, _Number) else json.dumps(value)
