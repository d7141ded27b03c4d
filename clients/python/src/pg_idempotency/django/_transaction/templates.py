"""Renders a response before COMMIT as Django would after it: the hooks process_template_response run first, and once.

A hook may remove private data from the template's context.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from inspect import getattr_static
from types import FunctionType
from typing import Any

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.template.response import SimpleTemplateResponse

from ..._support.private_names import post_render_callbacks, template_middleware

# Attributes of the request: its hooks, and the response that they have processed.
_HOOKS, _PROCESSED = "_idempotency_template_hooks", "_idempotency_processed"
# An attribute of the request: the response that `postpone` has accepted, and the number of its post-render callbacks.
_POSTPONED = "_idempotency_postponed"


class _Once:
    """Replaces a hook in Django's handler, to skip the response that `render` has returned."""

    def __init__(self, hook: Any) -> None:
        self.hook, self.__self__ = hook, hook.__self__  # Django names the middleware's class in an error.

    def __call__(self, request: Any, response: Any) -> Any:
        if vars(request).get(_PROCESSED) is not response:
            return self.hook(request, response)
        return _unchanged(response) if iscoroutinefunction(self.hook) else response


async def _unchanged(response: object) -> object:
    return response


def note_hooks(handler: object, request: object) -> None:
    vars(request)[_HOOKS] = template_middleware(handler)


def postpone(request: Any, response: object) -> bool:
    """Returns True if a decorator's hook can still change the response's context, so that `finish` must store it.

    The outer decorators then run before the commit, which is why other views do not wait.
    """
    if not isinstance(response, SimpleTemplateResponse) or response.is_rendered:
        return False
    if not request.resolver_match or not _has_hook(request.resolver_match.func, request.method.lower()):
        return False
    vars(request)[_POSTPONED] = response, len(post_render_callbacks(response))
    return True


def _has_hook(view: object, method: str) -> bool:
    """Whether decorator_from_middleware() has given the view a hook. It keeps the middleware only in closures."""
    classes = getattr(getattr(view, "view_class", None), "__mro__", ())
    pending = [view, *(vars(each).get(name) for each in classes for name in ("dispatch", method))]
    seen: set[int] = set()
    while pending:
        if id(value := pending.pop()) not in seen:
            if getattr_static(value, "process_template_response", None):
                return True
            seen.add(id(value))
            pending += _called_by(value)
    return False


def _called_by(value: Any) -> Iterator[object]:
    """Yields what a view or decorator may call. It avoids isinstance(), which would evaluate a lazy object."""
    if type(value) is FunctionType:
        for cell in value.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                yield cell.cell_contents
        named = map(value.__globals__.get, value.__code__.co_names)
        yield from (each for each in named if type(each) is FunctionType and hasattr(each, "__wrapped__"))
    elif type(value) in (list, tuple):  # method_decorator() keeps a list of decorators.
        yield from (each for each in value if type(each) is FunctionType)
    else:
        yield value.func if type(value) is partial else getattr_static(value, "__wrapped__", None)


def finish(request: object, response: Any, store: Callable[[Any], Any]) -> Any:
    """Stores the response before the post-render callbacks of outer decorators, which also process each replay."""
    postponed, count = vars(request).pop(_POSTPONED, (None, 0))
    if response is None or postponed is not response or response.is_rendered:
        return store(response)
    callbacks = post_render_callbacks(response)
    outer, callbacks[count:] = callbacks[count:], []
    response = store(response)
    for callback in outer:
        if (changed := callback(response)) is not None:
            response = changed
    return response


def render(request: object, response: Any) -> Any:
    if vars(request).get(_PROCESSED) is not response:  # An adapter for another database may have rendered it.
        for index, each in enumerate(hooks := vars(request).get(_HOOKS, ())):
            once = hooks[index] = each if isinstance(each, _Once) else _Once(each)
            response = (async_to_sync(once.hook) if iscoroutinefunction(once.hook) else once.hook)(request, response)
    response = vars(request)[_PROCESSED] = response.render()
    return response
