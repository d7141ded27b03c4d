"""The option `exempt` of an adapter for a whole application."""

from collections.abc import Callable
from inspect import iscoroutinefunction
from typing import TypeVar

from .._support.signatures import lenient_signature
from ..errors import setup_error

T = TypeVar("T")


def checked_exempt(exempt: Callable[[T], bool] | None, argument: str) -> Callable[[T], bool]:
    """Checks the option, and returns a function that also checks its result. `argument` is for the error."""
    if exempt is not None and (iscoroutinefunction(exempt) or not _takes_one_argument(exempt)):
        raise setup_error(
            f"exempt must be a synchronous function that takes the {argument} and returns True or False",
            "an-option-is-rejected",
        )

    def is_exempt(subject: T) -> bool:
        result: object = exempt is not None and exempt(subject)
        # A regular expression's match means yes, and the -1 of str.find() means no, so neither guess is safe.
        if result and result is not True:
            message = f"exempt returned a value of type {type(result).__name__}; return True or False"
            raise setup_error(message, "an-option-is-rejected")
        return bool(result)

    return is_exempt


def _takes_one_argument(function: Callable[..., object]) -> bool:
    try:
        lenient_signature(function).bind(None)
    except TypeError:
        return False
    except ValueError:  # A built-in function may have no signature.
        pass
    return True
