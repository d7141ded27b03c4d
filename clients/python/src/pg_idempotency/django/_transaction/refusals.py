"""Responds in place of a view that has not run, as when its key is in progress.

The decorators around it may still use the database, which a rollback mark would prevent. So the transactions of
ATOMIC_REQUESTS get that mark only after them, and only if they have not chosen another status.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from django.http import HttpResponse

from ... import http
from .._own_responses import django_response, roll_back_request_transactions

_status: ContextVar[int | None] = ContextVar("pg_idempotency_refusal", default=None)


def refuse(problem: http.Response) -> HttpResponse:
    _status.set(problem.status)
    return django_response(problem)


def forget() -> None:
    """Call this when a view is tried again, because its own response could have the same status."""
    _status.set(None)


def roll_back_after(view: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Calls a view with all its decorators, inside ATOMIC_REQUESTS, and rolls back if it responds with a refusal."""
    token = _status.set(None)
    try:
        response = view(*args, **kwargs)
        if (status := _status.get()) and status == getattr(response, "status_code", None):
            roll_back_request_transactions()
        return response
    finally:
        _status.reset(token)
