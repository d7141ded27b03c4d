"""The option `exempt` of an adapter for a whole application."""

from collections.abc import Callable
from dataclasses import replace
from inspect import iscoroutinefunction
from typing import TypeVar

from .._support.log import warn_once
from .._support.signatures import lenient_signature
from ..errors import setup_error
from .route import Route

T = TypeVar("T")
Adapter = TypeVar("Adapter")


def unless_exempt(
    exempt: Callable[[T], bool] | None, argument: str, route: Route, build: Callable[[Route], Adapter]
) -> Callable[[T], Adapter | None]:
    """Checks the option, and returns a function that selects the adapter, or None. `argument` is for the error."""
    adapter = build(route)
    if exempt is None:
        return lambda _: adapter
    if iscoroutinefunction(exempt) or not _takes_one_argument(exempt):
        raise setup_error(
            f"exempt must be a synchronous function that takes the {argument} and returns True or False",
            "an-option-is-rejected",
        )

    def select(subject: T) -> Adapter | None:
        """Returns None if exempt. After an ambiguous result, returns an adapter that fails each keyed request."""
        result: object = exempt(subject)
        if result is True:
            return None
        if not result:
            return adapter
        # A regular expression's match means yes, and the -1 of str.find() means no, so neither guess is safe.
        message = f"exempt returned a value of type {type(result).__name__}; return True or False"
        warn_once(message, "an-option-is-rejected")
        return build(replace(route, exempt_error=message))

    return select


def _takes_one_argument(function: Callable[..., object]) -> bool:
    try:
        lenient_signature(function).bind(None)
    except TypeError:
        return False
    except ValueError:  # A built-in function may have no signature.
        pass
    return True
