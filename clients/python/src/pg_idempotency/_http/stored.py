"""A complete HTTP response, and its stored form."""

import base64
import binascii
import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from .._database.statements import Result
from ..errors import InvalidArgumentError, setup_error
from .status import FINAL_STATUSES, WITHOUT_BODY

DEFAULT_OPERATION = "http:v1"
HEADER_NAME = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")


# A stored header line, "name: value".
_HEADER = re.compile(r"[^\s:]+: [^\r\n]*")
# Visible ASCII characters and bytes above 0x7F, with spaces and tabs only between them.
_HEADER_VALUE = re.compile(r"([!-~\x80-\xff]([\t -~\x80-\xff]*[!-~\x80-\xff])?)?")
# clients/cases.json lists the headers that carry a cookie or credential.
_NOT_STORED_PREFIX = "x-middleware-request-"
_NOT_STORED = {
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "date",
    "idempotent-replayed",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "set-cookie",
    "set-cookie2",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-middleware-set-cookie",
}


def _storable(headers: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
    """Omits cookies, credentials and the headers that apply to only one transmission."""
    connection = ",".join(value for name, value in headers if name.lower() == "connection")
    omitted = _NOT_STORED | {name.strip() for name in connection.lower().split(",")}
    return [
        (name, value)
        for name, value in headers
        if name.lower() not in omitted and not name.lower().startswith(_NOT_STORED_PREFIX)
    ]


class Response(NamedTuple):
    """A complete HTTP response."""

    status: int
    """The HTTP status code."""
    headers: Sequence[tuple[str, str]]
    """Pairs of a name and a value. A value has one character per byte (ISO 8859-1)."""
    body: bytes
    """The exact bytes of the body."""

    def stored(self) -> dict[str, object]:
        """Returns the stored form, without cookies and credential headers. The status is stored separately."""
        lines = [f"{name.lower()}: {value}" for name, value in _storable(list(self.headers))]
        return {"version": 1, "headers": lines, "body": base64.b64encode(self.body).decode()}

    @staticmethod
    def replay(status: int, stored: object, text: str | None = None) -> "Response":
        """Restores a stored response. Raises `ConfigurationError` unless it was kept whole.

        A value in no form of the adapters is sent as JSON. Pass its `text` from the database to keep numbers exact.
        """
        with suppress(TypeError, ValueError):
            match stored:
                case {"version": 1, "headers": [*lines], "body": str(body)} if all(map(_HEADER.fullmatch, lines)):
                    # Existing records can contain headers that are no longer stored.
                    headers = _storable([line.partition(": ")[::2] for line in lines])
                    headers.append(("idempotent-replayed", "true"))
                    # PostgreSQL's encode() breaks lines.
                    joined = body.replace("\r", "").replace("\n", "")
                    return Response(status, headers, binascii.a2b_base64(joined, strict_mode=True))
        members = set(stored) if isinstance(stored, dict) else set()
        is_damaged = len(members & {"version", "headers", "body"}) > 1
        # A contract that does not keep the whole response leaves only its digest, or nothing.
        if is_damaged or members == {"sha256"} or (stored is None and text is None):
            raise setup_error(
                "the request has run, but the stored response cannot be replayed, because it was not kept "
                "or does not have version 1; for later requests, first turn off store_body where bodies are secret, "
                "and then set keep_response = 'whole'",
                "a-response-is-not-stored",
            )
        content = b"" if status in WITHOUT_BODY else (text or json.dumps(stored)).encode()
        return Response(status, [("content-type", "application/json"), ("idempotent-replayed", "true")], content)


def declared_length(status: int, headers: Sequence[tuple[str, str]]) -> int | None:
    """Returns the body's length in bytes: 0 if the status allows no body, else Content-Length, or None without it."""
    declared = next((value.strip() for name, value in headers if name.lower() == "content-length"), "")
    return 0 if status in WITHOUT_BODY else int(declared) if declared.isdecimal() else None


def replayable(response: object) -> Result:
    """Validates a response that an operator or a recovery job has built, and returns its stored form."""
    if not isinstance(response, Response) or not isinstance(response.body, bytes):
        raise InvalidArgumentError("response must be a pg_idempotency.http.Response with a body of bytes")
    if not isinstance(response.status, int) or response.status not in FINAL_STATUSES:
        raise InvalidArgumentError(f"the response's status must be an integer from 200 to 599, not {response.status!r}")
    if response.body and response.status in WITHOUT_BODY:
        raise InvalidArgumentError(f"a response with status {response.status} must have an empty body")
    for header in response.headers:
        match header:
            case [str(name), str(value)] if HEADER_NAME.fullmatch(name) and _HEADER_VALUE.fullmatch(value):
                continue
        raise InvalidArgumentError(
            f"the response's header {header!r} must be a pair of a name and a value in ISO 8859-1, "
            "without control characters and surrounding white space"
        )
    return Result(response.stored(), response.status)
