"""Keeps the transaction open until django-ninja has serialized the view's result.

It wraps the operation's run() with decorate_view. The view itself returns only data, so a commit at that point would
have no response to store, and would keep the writes if serialization failed.
"""

from collections.abc import Callable
from functools import wraps
from inspect import unwrap
from typing import Any

from ..._http.route import Route
from ..._support.patches import patch
from .._openapi import describe
from . import boundary
from .reservation import Exchange
from .view_transaction import Stage

# An attribute of the request while an operation runs: the exchanges that it must finish.
_EXCHANGES = "_idempotency_ninja"


def prepare(wrapper: Any, route: Route) -> None:
    """Adds the OpenAPI description and `_finishing` to a view, in case it is later registered as an operation."""
    from ninja import NinjaAPI
    from ninja.decorators import decorate_view

    describe(wrapper, route)
    decorate_view(_finishing)(wrapper)
    patch(NinjaAPI, "on_exception", _report_exception)


def is_running(request: Any) -> bool:
    return hasattr(request, _EXCHANGES)


def run(exchange: Exchange, handler: Callable[[], Any]) -> Any:
    """Runs the view in the transaction, and registers the exchange for `_finishing` to end."""
    if exchange.runs == 0:
        getattr(exchange.request, _EXCHANGES).append(exchange)
    return exchange.run(handler)


def _report_exception(on_exception: Callable[..., Any], api: object, request: Any, exc: Exception) -> Any:
    """Reports an exception that no outer decorator has caught, or that serialization has raised."""
    for exchange in reversed(getattr(request, _EXCHANGES, ())):
        if exchange.has_problem_for(exc):
            return exchange.replace_or_raise(exc)
        if exchange.stage is Stage.BETWEEN_RUNS:
            exchange.handler_raised(exc)
    return on_exception(api, request, exc)


def _finishing(run_operation: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps an operation so that its serialized response commits or rolls back the request's exchanges."""

    @wraps(run_operation)
    def run_and_finish(request: Any, *args: Any, **kwargs: Any) -> Any:
        if is_running(request):
            return run_operation(request, *args, **kwargs)
        exchanges: list[Exchange] = []
        setattr(request, _EXCHANGES, exchanges)
        try:
            try:
                response = run_operation(request, *args, **kwargs)
            except Exception as error:
                if not exchanges or boundary.adopt(exchanges[-1]):
                    raise
                response = boundary.respond(exchanges[-1], error)
            for exchange in reversed(exchanges):
                response = _finish(exchange, response, run_operation)
            return response
        except BaseException as error:
            for exchange in reversed(exchanges):
                exchange.abort(error)
            raise
        finally:
            delattr(request, _EXCHANGES)

    return run_and_finish


def _finish(exchange: Exchange, response: Any, run_operation: Callable[..., Any]) -> Any:
    try:
        return exchange.finish(response)
    except Exception as error:
        # A decorator without functools.wraps hides the operation. Django's middleware then gets the error.
        if error is not exchange.violation or not (operation := getattr(unwrap(run_operation), "__self__", None)):
            raise
        return exchange.finish(operation.api.on_exception(exchange.request, error))
