"""Keys, fingerprints, error responses and stored responses, independent of any framework."""

import base64
import json
import re
from collections.abc import Sequence
from contextlib import suppress
from enum import Enum
from http import HTTPStatus
from typing import Final, NamedTuple

from ._drivers import driver
from ._fingerprint import Part, body_digest, fingerprint, multipart_digest
from ._log import logger
from ._sql import DEFAULT_SCHEMA, Key, Result
from .errors import (
    ConfigurationError,
    InvalidArgumentError,
    InvalidKeyError,
    OutcomeUnknownError,
    RequestMismatchError,
    classify,
)

__all__ = [
    "RUN_AGAIN",
    "Part",
    "Response",
    "RunAgain",
    "body_digest",
    "fingerprint",
    "multipart_digest",
    "parse_key",
    "problem",
    "resolve_attempt",
]

DEFAULT_OPERATION = "http:v1"
HEADER_NAME = re.compile(r"[-!#$%&'*+.^_`|~0-9A-Za-z]+")
WITHOUT_BODY = (204, 304)

_KEY = re.compile(r'"((?:[^"\\]|\\["\\])+)"|([^"]+)')
_HEADER = re.compile(r"[^\s:]+: [^\r\n]*")
_HEADER_VALUE = re.compile(r"([!-~\x80-\xff]([\t -~\x80-\xff]*[!-~\x80-\xff])?)?")
_DIFFERING = re.compile(r"Differing paths: (.*?)\.(?: |$)")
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
                case {"version": 1, "headers": [*lines], "body": body} if all(map(_HEADER.fullmatch, lines)):
                    # Earlier releases stored more headers.
                    headers = _storable([line.partition(": ")[::2] for line in lines])
                    headers.append(("idempotent-replayed", "true"))
                    # PostgreSQL's encode() breaks lines.
                    return Response(status, headers, base64.b64decode(re.sub("[\r\n]", "", body), validate=True))
        members = set(stored) if isinstance(stored, dict) else set()
        is_damaged = len(members & {"version", "headers", "body"}) > 1
        if is_damaged or members == {"sha256"} or (stored is None and text is None):
            raise ConfigurationError(
                "the stored response cannot be replayed; "
                "the operation must have keep_response = 'whole', and the response must have version 1"
            )
        content = b"" if status in WITHOUT_BODY else (text or json.dumps(stored)).encode()
        return Response(status, [("content-type", "application/json"), ("idempotent-replayed", "true")], content)


class RunAgain(Enum):
    """The type of `RUN_AGAIN`."""

    RUN_AGAIN = "retry"


RUN_AGAIN: Final = RunAgain.RUN_AGAIN
"""Pass this to `resolve_attempt` if the handler had no effect, so that the next retry runs it again."""


def resolve_attempt(
    connection: object,
    scope: str,
    key: str,
    response: Response | RunAgain,
    *,
    note: str,
    operation: str = DEFAULT_OPERATION,
    schema: str = DEFAULT_SCHEMA,
) -> None:
    """Records an operator's decision about a key of `mode="attempt"` whose outcome is unknown.

    `scope` and `key` are the `scope` and `request_key` that the view `idempotency_attention` lists. Retries then get
    `response`, whose status is 200 to 599; that decision is final. With `RUN_AGAIN`, the next retry runs the handler.
    `note` gives the reason, for the attempt's history. The connection is synchronous, and its role needs `operate`
    access. Commits unless a transaction is open.

    Raises `InvalidArgumentError` if the response could not be replayed, and `WrongStateError` if the attempt is
    running or has ended, or if no attempt has this scope, operation and key.
    """
    result = None if response is RUN_AGAIN else _replayable(response)
    driver(connection).require_postgresql().commit(Key(schema, scope, operation, key).reconcile(result, note))


def _replayable(response: object) -> Result:
    if not isinstance(response, Response) or not isinstance(response.body, bytes):
        raise InvalidArgumentError("response must be RUN_AGAIN or a pg_idempotency.http.Response with a body of bytes")
    if not isinstance(response.status, int) or not 200 <= response.status <= 599:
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


def parse_key(header: str | None, name: str = "Idempotency-Key") -> str:
    """Returns the key in the value of the header `name`, quoted or bare. Join repeated headers with commas first.

    Raises `InvalidKeyError` if the header is missing, malformed or repeated. The database checks the length.
    """
    if header is None:
        raise InvalidKeyError(f"the {name} header is required")
    header = header.strip(" \t")
    if header in ("", '""'):
        raise InvalidKeyError(f"the {name} header is empty")
    if "," in header:
        raise InvalidKeyError(f"the {name} header contains a comma or is repeated; send one key without commas")
    if other := re.search("[^ -~]", header):
        raise InvalidKeyError(
            f"the {name} header contains 0x{ord(other[0]):02X} at position {other.start() + 1}; "
            "use printable ASCII characters"
        )
    match = _KEY.fullmatch(header)
    if not match:
        raise InvalidKeyError(
            f"the {name} header has a misplaced quote or backslash; "
            'quote the whole key, and inside the quotes use only the escapes \\" and \\\\'
        )
    return match[2] or re.sub(r"\\(.)", r"\1", match[1])


def problem(error: BaseException) -> Response | None:
    """Returns the problem+json response for an error, or None if the framework should handle it.

    Logs the cause of a 5xx response, and of a value that the database has rejected.
    """
    known = classify(error)
    if known is None:
        return None
    status, detail = known.http_status, str(known)
    if status >= 500:
        logger.error("%s", known, exc_info=error)
        detail = "the server could not complete the request; retry with the same key"
    elif isinstance(known, InvalidArgumentError) and known is not error:
        logger.warning("%s", known, exc_info=error)
    elif isinstance(known, RequestMismatchError):
        detail += _differing_parts(known.detail)
    # Stripe's SDKs recognize a failure by the "error" member.
    summary = {"type": "api_error" if status >= 500 else "idempotency_error", "code": known.reason, "message": detail}
    body = {"title": HTTPStatus(status).phrase, "status": status, "detail": detail, "error": summary}
    headers = [("content-type", "application/problem+json")]
    if status in (409, 503) and not isinstance(known, OutcomeUnknownError):  # That one waits for an operator.
        headers.append(("retry-after", "1"))
    return Response(status, headers, json.dumps(body).encode())


def _differing_parts(detail: str) -> str:
    paths = match[1].split(", ") if (match := _DIFFERING.search(detail)) else []
    parts = [part for part in ("method", "path", "query", "body") if f"/{part}" in paths]
    if len(parts) > 1:
        return f": the {', '.join(parts[:-1])} and {parts[-1]} differ"
    return f": the {parts[0]} differs" if parts else ""
