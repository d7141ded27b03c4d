"""Warns of a write whose key no adapter has seen."""

from typing import Any

from .._http.route import Route
from .._http.status import is_redirect, is_success
from .._support.log import best_effort, warn_once
from ._nesting import is_handled
from ._patterns import adapters_of
from ._request import header, route_name

DECORATED = "_is_idempotent"
"""An attribute of a decorated view. Other decorators copy it."""


def has_ignored_key(request: Any, status: int) -> bool:
    """After an error status, a check may have kept the request from reaching its adapter."""
    if is_handled(request) or not is_success(status) or not (match := vars(request).get("resolver_match")):
        return False
    if is_redirect(status):  # So may a redirect to the login page.
        method = getattr(getattr(match.func, "view_class", None), request.method.lower(), None)
        if hasattr(match.func, "cls") or hasattr(match.func, DECORATED) or hasattr(method, DECORATED):
            return False
    names = [Route.key_header, *(adapter.route.key_header for adapter in adapters_of(request))]
    return any(header(request, name) is not None for name in names)


def warn_unless_exempt(request: Any) -> None:
    with best_effort("call exempt"):
        if not any(adapter.exempts(request) for adapter in adapters_of(request)):
            warn_once(
                f"{route_name(request)}: a write had an idempotency key, but nothing protects the view, so a retry "
                "runs it again; IdempotencyMiddleware alone protects nothing, so decorate the view with @idempotent, "
                "or for REST framework pass its URL pattern to idempotent_patterns",
                "a-route-is-not-set-up",
            )
