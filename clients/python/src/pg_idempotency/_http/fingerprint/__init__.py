"""The request fingerprint. docs/stored-format.md defines it; a change would make retries mismatch."""

from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from typing import NamedTuple
from urllib.parse import quote

from .form import canonical_pairs, canonical_query
from .json import canonical_json

FORM = "application/x-www-form-urlencoded"
MULTIPART = "multipart/form-data"
_MAX_PARSED_BYTES = 16 * 1024 * 1024


class Part(NamedTuple):
    """A part of a multipart form. A part without a file name is a plain field."""

    name: str
    chunks: Iterable[bytes]
    filename: str | None = None
    content_type: str | None = None


def fingerprint(method: str, path: str | bytes, query: bytes, body: str) -> dict[str, str]:
    """Identifies a request by its percent-decoded path, raw query string, and `body_digest` or `multipart_digest`."""
    return {"method": method, "path": quote(path), "query": _digest("form", canonical_query(query)), "body": body}


def media_type(content_type: str | None) -> str:
    return (content_type or "").partition(";")[0].strip().lower()


def body_digest(content_type: str | None, body: bytes) -> str:
    """Hashes a body other than a multipart form."""
    media = media_type(content_type)
    if len(body) <= _MAX_PARSED_BYTES:
        if media == FORM:
            return _digest("form", canonical_query(body))
        if media == "application/json" or media.endswith("+json"):
            with suppress(ValueError, RecursionError):
                return _digest("json", canonical_json(body))
    return bytes_digest([body])


def bytes_digest(chunks: Iterable[bytes]) -> str:
    return _digest("bytes", chunks)


def form_digest(pairs: Iterable[tuple[bytes, bytes]], kind: str = "form") -> str:
    return _digest(kind, canonical_pairs(pairs))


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


def _digest(kind: str, chunks: Iterable[bytes | memoryview]) -> str:
    digest = sha256()
    for chunk in chunks:
        digest.update(chunk)
    return f"{kind}:{digest.hexdigest()}"
