"""The option `exempt` of an adapter for a whole application."""

from collections.abc import Callable
from inspect import iscoroutinefunction, signature
from typing import TypeVar

from .._support.log import warn_once
from ..errors import setup_error

T = TypeVar("T")


def exemption(exempt: Callable[[T], bool] | None, argument: str) -> Callable[[T], bool]:
    """Checks the option, and returns a function that accepts only True from it. `argument` is for the error."""
    if exempt is None:
        return lambda _: False
    if iscoroutinefunction(exempt) or not _takes_one_argument(exempt):
        raise setup_error(
            f"exempt must be a synchronous function that takes the {argument} and returns True or False",
            "an-option-is-rejected",
        )

    def is_exempt(subject: T) -> bool:
        result: object = exempt(subject)
        if result and result is not True:
            warn_once(
                f"exempt returned a {type(result).__name__}, which exempts nothing; return True or False",
                "an-option-is-rejected",
            )
        return result is True

    return is_exempt


def _takes_one_argument(function: Callable[..., object]) -> bool:
    try:
        signature(function).bind(None)
    except TypeError:
        return False
    except ValueError:  # A built-in function may have no signature.
        pass
    return True
