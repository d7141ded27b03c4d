"""Rejects callbacks whose body has not run when they return, which would mark undone work as done."""

from inspect import isasyncgen, isasyncgenfunction, iscoroutine, isgenerator, isgeneratorfunction

_GENERATOR = "the callback is a generator, so calling it does not run it; remove the yield"


def check_callback(callback: object) -> None:
    if isgeneratorfunction(callback) or isasyncgenfunction(callback):
        raise TypeError(_GENERATOR)


def check_result(value: object) -> object:
    """Returns a callback's result. Raises TypeError for a coroutine or generator, whose body has not run."""
    if iscoroutine(value):
        value.close()
        raise TypeError("the callback returned an asynchronous call; use pg_idempotency.aio, and await every call")
    if isgenerator(value) or isasyncgen(value):
        raise TypeError(_GENERATOR)
    return value
