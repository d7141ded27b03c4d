"""The OpenAPI description of a protected operation."""

from typing import Any

_ERRORS = {
    400: "The {} is missing or malformed",
    409: "A request with this {} is in progress; retry later",
    422: "The {} was used for a different request",
}
_UNKNOWN = ". Without Retry-After, its outcome is unknown"


def header(required: bool, name: str = "Idempotency-Key") -> dict[str, Any]:
    return {
        "name": name,
        "in": "header",
        "required": required,
        "description": "A unique key for this request. A retry with the same key gets the first response.",
        "schema": {"type": "string"},
    }


def error_responses(name: str | None = "Idempotency-Key", mode: str | None = None) -> dict[int, dict[str, Any]]:
    """Returns the OpenAPI responses by status. `name` is the header, or None if the key comes from elsewhere."""
    descriptions = {status: text.format(name or "idempotency key") for status, text in _ERRORS.items()}
    if name:
        descriptions[400] = _ERRORS[400].format(f"{name} header")
    if mode == "attempt":
        descriptions[409] += _UNKNOWN
    properties = {"title": {"type": "string"}, "status": {"type": "integer"}, "detail": {"type": "string"}}
    schema = {"type": "object", "properties": properties}
    return {
        status: {"description": description, "content": {"application/problem+json": {"schema": schema}}}
        for status, description in descriptions.items()
    }
