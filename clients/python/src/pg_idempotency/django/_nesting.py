"""Tracks the adapters that a request has entered, and applies the rule for one inside another."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, NamedTuple, NoReturn

from .._http.nesting import check_nested
from .._http.route import SAFE_METHODS, Route
from ..errors import ConfigurationError
from ._request import django_request, route_name

# An attribute of the request: the adapters whose views are running, outermost first.
_ADAPTERS = "_idempotency_adapters"

Reject = Callable[[ConfigurationError], NoReturn]


class _Outer(NamedTuple):
    route: Route
    using: str
    reject: Reject | None


def note_handled(request: Any) -> None:
    """The application has decided what to do with this request's key, so the middleware does not warn."""
    _adapters(request)


def is_handled(request: Any) -> bool:
    return _ADAPTERS in vars(request)


@contextmanager
def enclosing(request: Any, route: Route, using: str, reject: Reject | None = None) -> Iterator[None]:
    """Encloses the view. An adapter that holds the key passes `reject`, which frees it and fails the request."""
    (adapters := _adapters(request)).append(_Outer(route, using, reject))
    try:
        yield
    finally:
        adapters.pop()


def check_enclosing(request: Any, route: Route, using: str) -> None:
    """Call this first, and leave its exception to the outer adapter."""
    if request.method in SAFE_METHODS:
        return
    adapters = _adapters(request)
    for outer in [each for each in adapters if each.reject] or adapters[-1:]:
        inner = route
        if outer.using != using and "attempt" not in (outer.route.mode, route.mode):
            # Each database has its own key and transaction, but the outer one must not store what the inner one hides.
            inner = replace(
                outer.route,
                store_body=route.store_body and outer.route.store_body,
                fingerprint_secret=route.fingerprint_secret or outer.route.fingerprint_secret,
            )
        try:
            check_nested(outer.route, inner, route_name(request), holds_key=outer.reject is not None)
        except ConfigurationError as error:
            assert outer.reject
            outer.reject(error)


def _adapters(request: Any) -> list[_Outer]:
    adapters: list[_Outer] = vars(django_request(request)).setdefault(_ADAPTERS, [])
    return adapters
