"""Keys, fingerprints, responses and the recovery of attempts, independent of any framework."""

import json
import re
from http import HTTPStatus

from ._attempt.recovery import (
    NOT_YET,
    RUN_AGAIN,
    NotYet,
    Recovered,
    RecoveryCounts,
    RunAgain,
    UnsettledAttempt,
    recover_attempts,
    resolve_attempt,
)
from ._http.fingerprint import Part, body_digest, fingerprint, multipart_digest
from ._http.stored import DEFAULT_OPERATION as DEFAULT_OPERATION
from ._http.stored import HEADER_NAME as HEADER_NAME
from ._http.stored import WITHOUT_BODY as WITHOUT_BODY
from ._http.stored import Response
from ._support.log import logger
from .errors import InvalidArgumentError, InvalidKeyError, OutcomeUnknownError, RequestMismatchError, classify

__all__ = [
    "NOT_YET",
    "RUN_AGAIN",
    "NotYet",
    "Part",
    "Recovered",
    "RecoveryCounts",
    "Response",
    "RunAgain",
    "UnsettledAttempt",
    "body_digest",
    "fingerprint",
    "multipart_digest",
    "parse_key",
    "problem",
    "recover_attempts",
    "resolve_attempt",
]

_KEY = re.compile(r'"((?:[^"\\]|\\["\\])+)"|([^"]+)')
_DIFFERING = re.compile(r"Differing paths: (.*?)\.(?: |$)")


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
