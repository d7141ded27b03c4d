"""An application's handler for all exceptions, which Starlette calls outside all middleware."""

from collections.abc import Callable
from typing import Any

from fastapi import Request
from starlette.concurrency import run_in_threadpool

from ._request import is_async

KEYS = 500, Exception


def catch_all_of(app: Any) -> Callable[..., Any] | None:
    """Starlette uses the last handler that has one of `KEYS`, except in debug mode."""
    handlers = [handler for key, handler in app.exception_handlers.items() if key in KEYS]
    return handlers[-1] if handlers and not app.debug else None


async def call_catch_all(handler: Callable[..., Any], request: Request, error: Exception) -> Any:
    if is_async(getattr(handler, "func", handler)):
        return await handler(request, error)
    return await run_in_threadpool(handler, request, error)
