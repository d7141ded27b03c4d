"""Renders a response before COMMIT as Django would after it: the hooks process_template_response run first, and once.

A hook may remove private data from the template's context.
"""

from collections.abc import Callable
from typing import Any

from asgiref.sync import async_to_sync, iscoroutinefunction
from django.template.response import SimpleTemplateResponse

from ..._support.private_names import post_render_callbacks, template_middleware

# Attributes of the request: its hooks, and the response that they have processed.
_HOOKS, _PROCESSED = "_idempotency_template_hooks", "_idempotency_processed"
# An attribute of the request: the response of `store_when_rendered`, and the number of its post-render callbacks.
_PENDING = "_idempotency_pending"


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


def is_unrendered(response: object) -> bool:
    return isinstance(response, SimpleTemplateResponse) and not response.is_rendered


def store_when_rendered(request: object, response: Any, store: Callable[[Any], Any]) -> None:
    """Lets outer decorators change the template and its context. Calls `store` if one of them renders the response.

    Otherwise, `finish` stores it when they have returned.
    """
    response.add_post_render_callback(store)
    vars(request)[_PENDING] = response, len(post_render_callbacks(response))


def finish(request: object, response: Any, store: Callable[[Any], Any]) -> Any:
    """Stores the response before the post-render callbacks of outer decorators, which also process each replay."""
    pending, count = vars(request).pop(_PENDING, (None, 0))
    if response is None or pending is not response or response.is_rendered:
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
