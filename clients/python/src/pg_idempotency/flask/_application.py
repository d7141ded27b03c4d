"""Runs an adapter around every write view of an application or a blueprint.

It replaces the application's `dispatch_request`. Decorating the registered views would miss those added later, and a
before_request function could replay a response before another one has authenticated the request.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from flask import Blueprint, Flask, Request, request

from .._http.route import SAFE_METHODS
from ..errors import setup_error
from ._nesting import dispatch_exempt


class Adapter(NamedTuple):
    target: Flask | Blueprint
    run_view: Callable[..., Any]
    is_exempt: Callable[[Request], bool]


def enclose(adapter: Adapter) -> None:
    """Registers the adapter with its application. For a blueprint, that happens when the blueprint is registered."""
    if isinstance(adapter.target, Flask):
        _adapters(adapter.target).append(adapter)
    elif isinstance(adapter.target, Blueprint):
        adapter.target.record_once(lambda state: _adapters(state.app).append(adapter))
    else:
        raise setup_error(f"protect() takes a Flask application or a Blueprint, not {type(adapter.target).__name__}")


def _adapters(app: Any) -> list[Adapter]:
    """Returns the application's list of adapters. The first call wraps dispatch_request to apply them.

    Flask calls dispatch_request after every before_request function, whenever that or the view was registered.
    """
    adapters: list[Adapter] = app.extensions.setdefault(__name__, [])
    if adapters:
        return adapters
    dispatch = app.dispatch_request

    def dispatch_request(*args: Any) -> Any:
        """Calls the view inside the adapters of its blueprints and of the application."""
        call = partial(dispatch, *args)
        if request.method not in SAFE_METHODS and not request.routing_exception:
            for target in [*map(app.blueprints.get, request.blueprints), app]:  # From the innermost.
                for adapter in adapters:
                    # Not "is", because the target can be the proxy current_app.
                    if adapter.target == target:
                        call = partial(dispatch_exempt if adapter.is_exempt(request) else adapter.run_view, call)
        return call()

    app.dispatch_request = dispatch_request
    return adapters
