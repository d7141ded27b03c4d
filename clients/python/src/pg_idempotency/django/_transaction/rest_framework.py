"""Keeps the transaction open until REST framework has finalized the response.

It replaces two methods of the view instance. `finalize_response` commits, because the handler's result cannot be
rendered, and so cannot be stored, before that. `handle_exception` reports an exception to the exchange, which would
otherwise take the error response for the handler's own result.
"""

from collections.abc import Callable
from contextlib import ExitStack
from inspect import currentframe
from typing import Any

from ..._support.replaced import enter_until, replaced
from .._own_responses import in_place_of_exception
from .._request import is_api_request
from . import boundary
from .reservation import Exchange


def dispatching_view(request: Any) -> Any:
    """Returns the request's APIView if its own dispatch() is running, and will therefore call finalize_response."""
    view = request.parser_context.get("view") if is_api_request(request) else None
    # Only the stack shows this, because an override may copy dispatch() instead of calling it.
    frame = currentframe() if view is not None else None
    while frame := frame and frame.f_back:
        is_dispatch = frame.f_code.co_name == "dispatch" and frame.f_globals.get("__name__") == "rest_framework.views"
        if is_dispatch and frame.f_locals.get("self") is view:
            return None if "response" in vars(view) else view  # It sets that attribute last.
    return None


def replace(view: Any, response: Any) -> Any:
    """Responds without running the hooks of the view, if there is one. They expect a response of the handler."""
    if view is None:
        return response
    view.handle_exception = view.finalize_response = lambda *_, **__: in_place_of_exception(response)
    raise boundary.Replaced(response)


def run(exchange: Exchange, view: Any, handler: Callable[[], Any]) -> Any:
    """Runs the handler in the transaction. Raises `Replaced` for a replay or an error response of the package."""
    if exchange.runs == 0:
        _override(exchange, view)
    response = exchange.run(handler)
    if exchange.replacement is not None:
        raise boundary.Replaced(exchange.replacement)
    return response


def _override(exchange: Exchange, view: Any) -> None:
    """Makes handle_exception and finalize_response end the transaction. The view instance serves only this request."""
    handle_exception, finalize_response = view.handle_exception, view.finalize_response

    def handle(error: Exception) -> Any:
        """Reports the exception to the exchange, and then calls the view's own handle_exception."""
        if exchange.replacement is not None:
            return exchange.replacement
        if exchange.has_problem_for(error):
            return exchange.replace_or_raise(error)
        try:
            exchange.handler_raised(error)
            with ExitStack() as stack:
                if exchange.is_open and not exchange.in_request_transaction:
                    # Under non_atomic_requests, REST framework would mistake our block for that of ATOMIC_REQUESTS.
                    enter_until(stack, replaced(exchange.connection, "set_rollback", _within_own_block(exchange)))
                return handle_exception(error)
        except BaseException as unhandled:
            if not isinstance(unhandled, Exception):
                exchange.close()
            elif not exchange.is_adopted and unhandled is exchange.passed_on:
                return boundary.respond(exchange, unhandled)
            exchange.abort(unhandled)
            raise

    def finalize(request: Any, response: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            if exchange.replacement is None:
                response = finalize_response(request, response, *args, **kwargs)
            else:  # Not in `handle`, because a decorator may have caught `Replaced`.
                in_place_of_exception(exchange.replacement)
            return exchange.finish(response)
        except Exception as error:
            if error is not exchange.violation:
                raise
            view.headers = view.default_response_headers | view.headers  # finalize_response has removed Vary.
            return finalize(request, handle(error), *args, **kwargs)
        finally:
            exchange.close()

    view.handle_exception, view.finalize_response = handle, finalize


def _within_own_block(exchange: Exchange) -> Callable[[bool], None]:
    """Returns a set_rollback() that affects only blocks that the exception handler opens itself."""
    connection = exchange.connection
    set_rollback, depth = connection.set_rollback, len(connection.atomic_blocks)
    return lambda rollback: set_rollback(rollback) if len(connection.atomic_blocks) > depth else None
