"""mode="attempt" for Django: the middleware that stores the response.

For a streaming response, it replaces `streaming_content` and `close`, so that a disconnect does not leave the response
incomplete and the outcome unknown.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from asgiref.sync import async_to_sync, iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.core.handlers.asgi import ASGIRequest
from django.http import HttpRequest, HttpResponse

from ..._attempt.exchange import NAME, Exchange, Skipped, is_enclosed
from ..._attempt.stream_relay import DISCONNECTED, AsyncRelay, Relay
from ..._http.route import SAFE_METHODS
from ..._support.blocking import run, running_loop
from ..._support.private_names import resource_closers
from .._own_responses import django_response
from .._unprotected import has_ignored_key, warn_unless_exempt


class IdempotencyMiddleware:
    """Stores the responses of views with `mode="attempt"`. List it first in MIDDLEWARE.

    It protects nothing by itself. In both modes, it warns once per view if a write with a key succeeds although no
    adapter has seen or exempted it.

    Without it, a keyed request in attempt mode gets 500, and the view does not run. A test that calls a view with a
    request from `RequestFactory` must call `IdempotencyMiddleware(view)(request)`.

    Give timeout middleware the status 408 or 5xx. Any other response is stored if it is sent after the view has
    returned, even if ATOMIC_REQUESTS is still committing the view's writes.
    """

    sync_capable = async_capable = True

    def __init__(self, get_response: Callable[[Any], Any]) -> None:
        self.get_response, self._is_async = get_response, iscoroutinefunction(get_response)
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> Any:
        if request.method in SAFE_METHODS or is_enclosed(request.META):
            return self.get_response(request)
        if self._is_async:
            return _respond_async(self.get_response, request)
        if isinstance(request, ASGIRequest):
            # Below synchronous middleware, asgiref still passes a disconnect's cancellation on to the view.
            return async_to_sync(_respond_async)(sync_to_async(self.get_response), request)
        exchange = request.META[NAME] = Exchange()
        try:
            response = self.get_response(request)
            if has_ignored_key(request, response.status_code):
                warn_unless_exempt(request)
            return _copy(exchange, response)
        except BaseException as error:
            exchange.end(error)
            raise
        finally:
            run(exchange.recorded())

    def process_exception(self, _request: HttpRequest, error: Exception) -> HttpResponse | None:
        return django_response(error.response) if isinstance(error, Skipped) else None


async def _respond_async(get_response: Callable[[Any], Awaitable[Any]], request: HttpRequest) -> Any:
    """Runs the view and records its response under ASGI.

    Django cancels this task when the client disconnects, so the view runs in another. Once the key is claimed, the
    cancellation waits for the view.
    """
    exchange = request.META[NAME] = Exchange()
    inner, cancellation = asyncio.ensure_future(get_response(request)), None
    while not inner.done():
        try:
            await asyncio.wait([inner])
        except asyncio.CancelledError as error:
            cancellation = error
            if not exchange.attempt:
                exchange.end(error)
                inner.cancel()
    try:
        response = _copy(exchange, inner.result())
    except BaseException as error:
        exchange.end(error)
        raise
    finally:
        await _recorded(exchange)
    if exchange.attempt:
        resource_closers(response).append(partial(_await_outcome, exchange))
    if cancellation:
        await sync_to_async(response.close)()
        raise cancellation
    if has_ignored_key(request, response.status_code):
        await sync_to_async(warn_unless_exempt)(request)
    return response


def _await_outcome(exchange: Exchange) -> None:
    """Keeps the request open until its outcome is recorded, so that a shutdown does not lose it.

    Runs in the request's thread, after the response. Uvicorn waits for requests, but runs no atexit function.
    """
    if exchange.is_recording and not running_loop():  # The asynchronous test client closes a response in the loop.
        run(exchange.done())


async def _recorded(exchange: Exchange, *, in_own_thread: bool = True) -> None:
    """Waits for `exchange.recorded` in a thread, because it blocks. `in_own_thread` selects the request's thread."""
    if exchange.is_recording:  # Otherwise, the view may still occupy the request's thread.
        await sync_to_async(lambda: run(exchange.recorded()), thread_sensitive=in_own_thread)()


def _copy(exchange: Exchange, response: Any) -> Any:
    """Copies the response to the exchange, or swaps it for the exchange's replacement.

    Returns the response to send. Ends the exchange, unless a stream does that later.
    """
    if not (exchange.route or exchange.replacement):
        exchange.start(response.status_code, ())
        exchange.end()
        return response
    if hasattr(response, "render"):  # A test has called the view without Django's handler.
        response = response.render()
    exchange.start(response.status_code, response.items())
    if exchange.replacement:
        original, response = response, django_response(exchange.substitute(response.items()))
        resource_closers(response).extend(resource_closers(original))  # They close a stream's file or generator.
        if not exchange.is_withheld:
            response.cookies = original.cookies
    elif not response.streaming:
        exchange.add(response.content)
    elif exchange.capture:
        _copy_stream(exchange, response)
        return response
    exchange.end()
    return response


def _copy_stream(exchange: Exchange, response: Any) -> None:
    """Makes a streaming response copy its chunks to the exchange, and read any remaining ones when it is closed."""
    drain: Callable[[], None]
    if response.is_async:
        recorded = partial(_recorded, exchange, in_own_thread=False)  # close() may be waiting in that thread.
        async_relay = AsyncRelay(exchange, response.streaming_content, recorded)
        response.streaming_content, drain = async_relay.chunks(), partial(_drain_async, exchange, async_relay)
    else:
        relay = Relay(exchange, response.streaming_content)
        response.streaming_content, drain = relay.chunks, relay.drain
    close = response.close

    # Django calls this whether or not the client has read the stream.
    def drain_and_close() -> None:
        try:
            drain()
        finally:
            close()

    response.close = drain_and_close


def _drain_async(exchange: Exchange, relay: AsyncRelay) -> None:
    """Reads the rest of an asynchronous stream. In the event loop, which must not block, gives the response up."""
    if not running_loop():
        if not relay.is_done:
            async_to_sync(relay.drain)()
    elif not relay.has_ended:
        exchange.mark_failed(DISCONNECTED)
        exchange.end()
