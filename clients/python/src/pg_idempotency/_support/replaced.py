"""Changes an object of a library for the length of a block."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial


@contextmanager
def replaced(target: object, name: str, value: object) -> Iterator[None]:
    """Overrides an attribute or a method of one object."""
    getattr(target, name)  # Fails if the library has renamed it.
    attributes = vars(target)
    previous = {name: attributes[name]} if name in attributes else {}
    attributes[name] = value
    try:
        yield
    finally:
        del attributes[name]
        attributes.update(previous)


def postpone(target: object, method: str, until: ExitStack) -> None:
    """Makes calls of a method without arguments wait until the stack is closed."""
    due = until.enter_context(ExitStack())
    until.enter_context(replaced(target, method, partial(due.callback, getattr(target, method))))
