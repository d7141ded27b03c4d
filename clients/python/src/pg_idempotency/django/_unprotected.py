"""Warns of a write whose key no adapter has seen."""

from collections.abc import Awaitable, Callable
from functools import wraps
from inspect import isawaitable
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction

from .._http.route import SAFE_METHODS, Route
from .._http.status import is_redirect, is_success
from .._support.log import best_effort, warn_once
from ._nesting import is_handled, note_handled
from ._patterns import adapters_of, write_handler
from ._request import header, route_name

DECORATED = "_is_idempotent"
"""An attribute of a decorated view. Other decorators copy it."""


def has_ignored_key(request: Any, status: int) -> bool:
    """Whether a request with a key has succeeded without reaching any adapter.

    After an error status, a check may have kept the request from reaching its adapter.
    """
    if is_handled(request) or not is_success(status) or not (match := vars(request).get("resolver_match")):
        return False
    # A redirect may come from a login check before the adapter. So it is not reported for a decorated view, or for one
    # of REST framework, which has `cls`.
    if is_redirect(status):
        method = getattr(getattr(match.func, "view_class", None), request.method.lower(), None)
        if hasattr(match.func, "cls") or hasattr(match.func, DECORATED) or hasattr(method, DECORATED):
            return False
    names = [Route.key_header, *(adapter.route.key_header for adapter in adapters_of(request))]
    return any(header(request, name) is not None for name in names)


def warn_unless_exempt(request: Any) -> None:
    """Warns once per view that a key was ignored, unless an adapter of the URL pattern exempts the request."""
    with best_effort("call exempt"):
        if not any(adapter.is_exempt(request) for adapter in adapters_of(request)):
            warn_once(
                f"{route_name(request)}: a write had an idempotency key, but nothing protects the view, so a retry "
                "runs it again; IdempotencyMiddleware alone protects nothing, so decorate the view with @idempotent, "
                "or for REST framework pass its URL pattern to idempotent_patterns, and use functools.wraps in "
                "decorators around the view",
                "a-route-is-not-set-up",
            )


def watch_api_view(view: Any, request: Any) -> None:
    """Wraps finalize_response to warn if the view has ignored a key.

    For a REST framework view inside a plain function, such as a decorator without functools.wraps.
    """
    finalize_response = view.finalize_response

    def finalize(*args: Any, **kwargs: Any) -> Any:
        response = finalize_response(*args, **kwargs)
        if has_ignored_key(request, response.status_code):
            warn_unless_exempt(request)
        return response

    view.finalize_response = finalize


def watching_dispatch(dispatch: Callable[..., Any], view: Any, route: Route) -> Callable[..., Any]:
    """Wraps dispatch() to warn if a keyed write succeeds without reaching a protected method.

    Only the response shows whether dispatch() has rejected a request, or has done the work itself.
    """
    request = view.request
    may_have_key = route.required or route.key_from or header(request, route.key_header) is not None
    if request.method in SAFE_METHODS or not may_have_key:
        return dispatch

    def check(response: Any) -> Any:
        status = getattr(response, "status_code", 500)
        may_be_login = is_redirect(status) and write_handler(view, request)
        if is_success(status) and not may_be_login and not is_handled(request):
            note_handled(request)
            warn_once(
                f"{route_name(request)}: dispatch() has handled a write without calling a method such as post(), so "
                "@idempotent protects nothing, and a retry runs it again; move the work to such a method",
                "a-route-is-not-set-up",
            )
        return response

    async def check_async(response: Awaitable[Any]) -> Any:
        return check(await response)

    @wraps(dispatch)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        response = dispatch(*args, **kwargs)
        return check_async(response) if isawaitable(response) else check(response)

    return markcoroutinefunction(wrapper) if iscoroutinefunction(dispatch) else wrapper
