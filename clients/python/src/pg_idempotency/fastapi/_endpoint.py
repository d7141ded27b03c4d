"""Gives an endpoint a dependency that FastAPI calls after all others.

A wrapper with one more parameter replaces the endpoint. A dependency in the route's list would run before those of the
endpoint's parameters, so a replay would skip their permission checks.
"""

import inspect
from collections.abc import Callable
from functools import partial, wraps
from typing import Any, cast

from .._support.signatures import lenient_signature
from ._request import is_async

Around = Callable[[Any, Callable[[], Any]], Any]


def with_last_dependency(endpoint: Callable[..., Any], depends: object, around: Around | None = None) -> Any:
    """Returns a wrapper of `endpoint` whose signature has `depends` as its last parameter.

    `around` gets the dependency's value and the handler. For an asynchronous endpoint, it returns an awaitable.
    """
    try:  # Older releases of FastAPI would look up postponed annotations in the wrapper's module.
        signature = inspect.signature(endpoint, eval_str=True)
    except NameError:
        signature = lenient_signature(endpoint)
    # The number keeps the name unique if an endpoint is wrapped more than once.
    name = f"idempotency_{len(signature.parameters)}"

    def sync_wrapper(*args: Any, **values: Any) -> Any:
        value = values.pop(name, None)  # It is missing if other code calls the function.
        handler = partial(endpoint, *args, **values)
        return around(value, handler) if around and value else handler()

    async def async_wrapper(*args: Any, **values: Any) -> Any:
        return await sync_wrapper(*args, **values)

    # FastAPI serializes the result of a synchronous handler in a thread, where an ORM may load attributes.
    wrapper = wraps(endpoint)(async_wrapper if is_async(endpoint) else sync_wrapper)
    extra = inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=depends)
    parameters = sorted([*signature.parameters.values(), extra], key=lambda parameter: parameter.kind)
    cast(Any, wrapper).__signature__ = signature.replace(parameters=parameters)
    return wrapper
