"""What the status of a handler's response does in each mode. The database applies a contract's transient statuses."""

from http import HTTPStatus
from typing import Literal, NamedTuple

WITHOUT_BODY = (204, 304)
FINAL_STATUSES = range(200, 600)


class Rule(NamedTuple):
    transaction: Literal["commit", "roll back"]
    """A commit stores the response with the handler's work. A rollback frees the key."""
    attempt: Literal["store", "no outcome"]
    """If nothing is stored, the attempt becomes unknown, or is released if its operation is repeatable."""


# Only a 4xx status can have its own row: a success must commit, and a 5xx is a failure.
# clients/cases.json has the same rules for all packages.
_RULES: dict[int | str, Rule] = {
    "success": Rule("commit", "store"),
    "client error": Rule("commit", "store"),
    HTTPStatus.UNAUTHORIZED: Rule("roll back", "store"),
    HTTPStatus.REQUEST_TIMEOUT: Rule("roll back", "no outcome"),
    HTTPStatus.CONFLICT: Rule("roll back", "store"),
    HTTPStatus.TOO_EARLY: Rule("roll back", "store"),
    HTTPStatus.TOO_MANY_REQUESTS: Rule("roll back", "store"),
    "server error": Rule("roll back", "no outcome"),
}


def rule(status: int) -> Rule:
    kind = "success" if is_success(status) else "server error" if is_server_error(status) else "client error"
    return _RULES.get(status) or _RULES[kind]


def is_success(status: int) -> bool:
    """Includes a redirect, with which a form's handler reports success."""
    return status < 400


def is_redirect(status: int) -> bool:
    return 300 <= status < 400


def is_server_error(status: int) -> bool:
    return status >= 500
