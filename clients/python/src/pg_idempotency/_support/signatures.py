"""Reads the signatures of the application's functions."""

import inspect
import sys
from collections.abc import Callable


def lenient_signature(function: Callable[..., object]) -> inspect.Signature:
    """Returns the function's signature.

    Accepts an annotation that is imported under TYPE_CHECKING, which Python 3.14 would otherwise evaluate.
    """
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    return inspect.signature(function)
