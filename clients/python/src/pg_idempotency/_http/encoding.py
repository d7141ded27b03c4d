"""Adapts a stored response to the retry's Accept-Encoding."""

import gzip
import re
import zlib
from io import BytesIO

from ..errors import NotAcceptableError
from .stored import Response

DESCRIBE_ENCODED_BODY = {"content-encoding", "content-digest", "content-md5", "digest", "etag", "repr-digest"}
# The weight q=0, with which a client rejects a coding.
_REFUSED = re.compile(r"\s*q\s*=\s*0(\.0*)?\s*")


def acceptable(response: Response, accept_encoding: str | None, limit: int) -> Response:
    """Decodes the body, up to `limit` bytes, unless the retry accepts its encoding. Raises `NotAcceptableError`."""
    header = ",".join(value for name, value in response.headers if name.lower() == "content-encoding")
    codings = [coding for coding in map(_name, header.split(",")) if coding not in ("", "identity")]
    items = (item.partition(";") for item in (accept_encoding or "").lower().split(","))
    accepted = {_name(coding): not _REFUSED.fullmatch(weight) for coding, _, weight in items}
    if not response.body or all(accepted.get(coding, accepted.get("*")) for coding in codings):
        return response
    body = response.body
    try:
        for coding in reversed(codings):
            body = _decode(coding, body, limit)
    except (ValueError, OSError, EOFError, zlib.error) as error:
        if accept_encoding is None:  # RFC 9110 allows any encoding then, although many clients decode none.
            return response
        raise NotAcceptableError(f"the stored response is encoded as {header}; add that to Accept-Encoding") from error
    headers = [(name, value) for name, value in response.headers if name.lower() not in DESCRIBE_ENCODED_BODY]
    return Response(response.status, headers, body)


def _name(coding: str) -> str:
    coding = coding.strip().lower()
    return "gzip" if coding == "x-gzip" else coding


def _decode(coding: str, body: bytes, limit: int) -> bytes:
    """Decompresses gzip or deflate. Raises ValueError for another coding, or a result above `limit` bytes."""
    limit = min(limit, 2**30)  # The decoders need an integer, and max_response_bytes can be infinite.
    if coding == "gzip":
        decoded, complete = gzip.GzipFile(fileobj=BytesIO(body)).read(limit + 1), True
    elif coding == "deflate":
        decoder = zlib.decompressobj()
        decoded, complete = decoder.decompress(body, limit + 1), decoder.eof
    else:
        raise ValueError(f"no decoder for {coding}")
    if len(decoded) > limit or not complete:
        raise ValueError("the decoded body is too large or truncated")
    return decoded
