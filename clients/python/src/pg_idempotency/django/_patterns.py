"""The adapters of URL patterns, and how one is applied to the instance of a class-based view."""

from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import dataclass
from functools import partial, wraps
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.http import HttpRequest
from django.urls import URLPattern, URLResolver

from .._http.route import SAFE_METHODS, Route
from ..errors import setup_error
from ._nesting import check_exempt
from ._request import header

# An attribute of a URL pattern: its adapters, outermost first.
_ADAPTERS = "_idempotency_adapters"


@dataclass(frozen=True)
class Adapter:
    route: Route
    protect: Callable[[Any], Any]
    """The decorator of the route's mode."""
    is_exempt: Callable[[HttpRequest], bool] = lambda _: False

    def protect_handler(self, view: Any, request: Any) -> None:
        """Overrides the method that dispatch() will call, on the view instance, which serves only this request."""
        name, route = request.method.lower(), self.route
        if not (handler := write_handler(view, request)):
            return
        cannot_run = route.mode != "attempt" and iscoroutinefunction(handler)  # Only a request with a key must fail.
        if not cannot_run or route.applies(request.method, route.sent_key(name, partial(header, request), request)):
            # A partial tells the decorator that it is applied per request, so it skips the set-up for django-ninja.
            setattr(view, name, self.protect(wraps(handler)(partial(handler))))


def exempt_handler(view: Any, request: Any) -> None:
    """Makes the handler fail if an outer adapter holds the key when it is called."""
    if not (handler := write_handler(view, request)):
        return

    @wraps(handler)
    def checked(*args: Any, **kwargs: Any) -> Any:
        check_exempt(request, handler)
        return handler(*args, **kwargs)

    setattr(view, request.method.lower(), markcoroutinefunction(checked) if iscoroutinefunction(handler) else checked)


def write_handler(view: Any, request: Any) -> Any:
    """Returns the method that View.dispatch() would call, or None for a read or a method that is not allowed."""
    name = request.method.lower()
    return getattr(view, name, None) if request.method not in SAFE_METHODS and name in view.http_method_names else None


def attach(adapter: Adapter, patterns: Iterable[URLPattern | URLResolver]) -> list[URLPattern | URLResolver]:
    """Adds the adapter to URL patterns.

    Returns copies, because an application can mount the patterns of one router twice.
    """
    copies = [copy(each) for each in patterns] if isinstance(patterns, Iterable) else None
    if copies is None or not all(isinstance(each, URLPattern | URLResolver) for each in copies):
        raise setup_error("patterns must be a list of URL patterns, such as urlpatterns or router.urls")
    for each in copies:
        setattr(each, _ADAPTERS, (adapter, *getattr(each, _ADAPTERS, ())))
    return copies


def adapters_of(request: HttpRequest) -> list[Adapter]:
    """Returns the adapters of the request's URL pattern, outermost first.

    The last entry of `tried` has the matching pattern and the includes that lead to it.
    """
    match = request.resolver_match
    patterns = match.tried[-1] if match and match.tried else ()
    return [adapter for pattern in patterns for adapter in getattr(pattern, _ADAPTERS, ())]
