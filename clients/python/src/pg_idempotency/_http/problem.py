"""The error responses of the package itself."""

import json
from http import HTTPStatus

from .._database.statements import Result
from .._support.log import logger
from ..errors import (
    GoneError,
    InvalidArgumentError,
    OutcomeUnknownError,
    RequestMismatchError,
    classify,
    differing_paths,
)
from .status import is_server_error
from .stored import Response

_RETRY_LATER = HTTPStatus.CONFLICT, HTTPStatus.SERVICE_UNAVAILABLE


def problem(error: BaseException) -> Response | None:
    """Returns the problem+json response for an error, or None if the framework should handle it.

    Logs the cause of a 5xx response, and of a value that the database has rejected.
    """
    known = classify(error)
    if known is None:
        return None
    status, detail = known.http_status, str(known)
    if is_server_error(status):
        logger.error("%s", known, exc_info=error)
        advice = "; retry with the same key" if status in _RETRY_LATER else ""  # A 500 may recur on every retry.
        detail = f"the server could not complete the request{advice}"
    elif isinstance(known, InvalidArgumentError) and known is not error:
        logger.warning("%s", known, exc_info=error)
    elif isinstance(known, RequestMismatchError):
        detail += _differing_parts(differing_paths(known.detail))
    if status in _RETRY_LATER and not isinstance(known, OutcomeUnknownError):  # That one waits for an operator.
        return _response(status, known.reason, detail, ("retry-after", "1"))
    return _response(status, known.reason, detail)


def final_unknown() -> Response:
    """Returns the response for an unknown outcome that nobody will reconcile."""
    detail = "the outcome of the request with this idempotency key is unknown; it may have taken effect"
    headers = ("idempotent-replayed", "true"), ("stripe-should-retry", "false")
    return _response(500, OutcomeUnknownError.reason, detail, *headers)


def _response(status: int, reason: str, detail: str, *headers: tuple[str, str]) -> Response:
    # Stripe's SDKs recognize a failure by the "error" member.
    summary = {
        "type": "api_error" if is_server_error(status) else "idempotency_error",
        "code": reason,
        "message": detail,
    }
    body = {"title": HTTPStatus(status).phrase, "status": status, "detail": detail, "error": summary}
    return Response(status, [("content-type", "application/problem+json"), *headers], json.dumps(body).encode())


def _differing_parts(paths: list[str]) -> str:
    """Returns a suffix for the message of a mismatch, such as ": the path and body differ"."""
    parts = [part for part in ("method", "path", "query", "body") if f"/{part}" in paths]
    if len(parts) > 1:
        return f": the {', '.join(parts[:-1])} and {parts[-1]} differ"
    return f": the {parts[0]} differs" if parts else ""


def not_stored(status: int) -> Result:
    """Returns the response that is stored in place of one that must not or cannot be stored."""
    response = problem(GoneError(f"the request ended with status {status}, and its response was not stored"))
    assert response
    return Result(response.stored(), response.status)
