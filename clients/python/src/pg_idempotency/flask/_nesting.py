"""Applies the rule for nested adapters to a Flask request."""

from collections.abc import Callable
from functools import wraps
from inspect import unwrap
from typing import Any

from flask import current_app, request

from .._attempt.exchange import NAME
from .._http.nesting import check_nested
from .._http.route import SAFE_METHODS, Route
from ..errors import ConfigurationError
from ._attempt import current_attempt
from ._request import route_name
from ._transaction.decorator import open_reservation, raise_mapped

_OUTERMOST = "pg_idempotency.outermost"


def proceed(dispatch: Callable[[], Any]) -> Any:
    """The view that an adapter for an application or a blueprint decorates."""
    return dispatch()


def checking_outer(protected: Callable[..., Any], route: Route) -> Callable[..., Any]:
    """After this check, the decorator of either mode joins an outer adapter that holds the key."""

    @wraps(protected)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        try:
            _check(route)
        except ConfigurationError as error:
            if (attempt := current_attempt()) and _precedes_handler(protected):
                attempt.not_performed()
            raise_mapped(error)
        return protected(*args, **kwargs)

    return wrapper


def _check(route: Route) -> None:
    if request.method in SAFE_METHODS:
        return
    holder = open_reservation() or request.environ.get(NAME)
    holding = holder.route if holder else None
    outer = holding or request.environ.setdefault(_OUTERMOST, route)
    if outer is not route:
        check_nested(outer, route, route_name(), holds_key=bool(holding))


def _precedes_handler(protected: Callable[..., Any]) -> bool:
    """False for a decorated function that the handler calls, possibly after it has had an effect."""
    view = current_app.view_functions.get(request.endpoint or "")
    view_class = getattr(view, "view_class", None)
    methods = [getattr(view_class, name, None) for name in (request.method.lower(), "dispatch_request")]
    inner = unwrap(protected)
    return getattr(inner, "__func__", inner) in [unwrap(each) for each in (proceed, view, *methods) if each]
