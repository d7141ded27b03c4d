"""Wraps a function of a library for the whole process, where the library has no hook.

`django/_input.py` and `_core/guard/driver.py` have the only other such changes. docs/python.md lists them all.
"""

from collections.abc import Callable
from functools import cache, wraps
from inspect import iscoroutinefunction
from typing import Any


@cache
def patch(owner: object, name: str, around: Callable[..., Any]) -> None:
    """Makes each call of the function call `around(original, ...)` instead. Patching again does nothing."""
    original = getattr(owner, name)

    def call(*arguments: object, **options: object) -> Any:
        return around(original, *arguments, **options)

    async def call_async(*arguments: object, **options: object) -> Any:
        return await around(original, *arguments, **options)

    setattr(owner, name, wraps(original)(call_async if iscoroutinefunction(original) else call))
