"""Changes an object of a library for the length of a block."""

from contextlib import AbstractContextManager, ExitStack
from functools import partial

_ABSENT = object()


class replaced:
    """Overrides an attribute or a method of one object."""

    def __init__(self, target: object, name: str, value: object) -> None:
        getattr(target, name)  # Fails if the library has renamed it.
        self._attributes, self._name, self._value = vars(target), name, value

    def __enter__(self) -> None:
        self._previous = self._attributes.get(self._name, _ABSENT)
        self._attributes[self._name] = self._value

    def __exit__(self, *_: object) -> None:
        if self._previous is _ABSENT:
            del self._attributes[self._name]
        else:
            self._attributes[self._name] = self._previous


def enter_until(stack: ExitStack, context: AbstractContextManager[object]) -> None:
    """Enters a context manager that need not see an exception. Since Python 3.15, enter_context() is much slower."""
    context.__enter__()
    stack.callback(context.__exit__, None, None, None)


def postpone(target: object, method: str, until: ExitStack) -> None:
    """Makes calls of a method without arguments wait until the stack is closed."""
    due = until.enter_context(ExitStack())
    enter_until(until, replaced(target, method, partial(due.callback, getattr(target, method))))
