"""Protects the REST framework views of URL patterns, without replacing a view or its class.

REST framework authenticates inside the view, and has no hook between that and the handler that a view cannot override.
This module therefore extends APIView.initial(), as tracing libraries do.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from functools import cache, partial, wraps
from typing import Any

from asgiref.sync import iscoroutinefunction
from django.core.exceptions import RequestDataTooBig
from django.http import HttpRequest, RawPostDataException
from django.urls import URLPattern, URLResolver

from .._http.fingerprint import MULTIPART, media_type
from .._http.route import SAFE_METHODS, Route
from ..errors import setup_error
from ._nesting import note_handled
from ._request import django_request, header

# An attribute of a URL pattern: its adapters, outermost first.
_ADAPTERS = "_idempotency_adapters"


@dataclass(frozen=True)
class Adapter:
    route: Route
    protect: Callable[[Any], Any]
    """The decorator of the route's mode."""
    exempts: Callable[[HttpRequest], bool] = lambda _: False

    def protect_handler(self, view: Any, request: Any) -> None:
        """Overrides the method that dispatch() will call, on the view instance, which serves only this request."""
        name, route = request.method.lower(), self.route
        if request.method in SAFE_METHODS or not (handler := getattr(view, name, None)):
            return
        is_unfit = route.mode != "attempt" and iscoroutinefunction(handler)  # Only a request with a key must fail.
        if not is_unfit or route.applies(request.method, route.sent_key(name, partial(header, request), request)):
            setattr(view, name, self.protect(wraps(handler)(partial(handler))))


def attach(adapter: Adapter, patterns: Iterable[URLPattern | URLResolver]) -> list[URLPattern | URLResolver]:
    """Returns copies, because an application can mount the patterns of one router twice."""
    copies = [copy(each) for each in patterns] if isinstance(patterns, Iterable) else None
    if copies is None or not all(isinstance(each, URLPattern | URLResolver) for each in copies):
        raise setup_error("patterns must be a list of URL patterns, such as urlpatterns or router.urls")
    for each in copies:
        setattr(each, _ADAPTERS, (adapter, *getattr(each, _ADAPTERS, ())))
    # A mode checks its options and installs its hooks when it decorates a view.
    adapter.protect(partial(lambda: None))
    _extend_initial()
    return copies


def adapters_of(request: HttpRequest) -> list[Adapter]:
    """The last entry of `tried` has the matching pattern and the includes that lead to it."""
    match = request.resolver_match
    patterns = match.tried[-1] if match and match.tried else ()
    return [adapter for pattern in patterns for adapter in getattr(pattern, _ADAPTERS, ())]


@cache
def _extend_initial() -> None:
    from rest_framework.views import APIView

    initial = APIView.initial

    @wraps(initial)
    def initial_and_protect(view: Any, request: Any, /, *args: Any, **kwargs: Any) -> None:
        original = django_request(request)
        adapters = [] if request.method in SAFE_METHODS else adapters_of(original)
        # Another view that the matching view calls is only a part of the request.
        if not adapters or not issubclass(type(view), getattr(original.resolver_match.func, "cls", ())):
            return initial(view, request, *args, **kwargs)
        for adapter in adapters:
            _keep_body(original, adapter.route)
        initial(view, request, *args, **kwargs)
        for adapter in reversed(adapters):
            if adapter.exempts(original):
                note_handled(original)
            else:
                adapter.protect_handler(view, request)

    APIView.initial = initial_and_protect  # type: ignore[assignment,method-assign]


def _keep_body(request: HttpRequest, route: Route) -> None:
    """SessionAuthentication or a permission can parse request.data, which would consume the fingerprint's bytes."""
    may_have_key = route.key_from or header(request, route.key_header) is not None
    if may_have_key and media_type(request.META.get("CONTENT_TYPE")) != MULTIPART:
        with suppress(RawPostDataException, RequestDataTooBig, ValueError):  # The fingerprint reports these.
            if 0 < int(request.META.get("CONTENT_LENGTH") or 0) <= route.max_request_bytes:
                _ = request.body
