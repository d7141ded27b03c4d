"""The client leaves during a generated handler. Its `finally` blocks must run, and the retry must not hang."""

import asyncio
import gc
import random
import uuid
from contextlib import suppress

import pytest
from attempt_support import until
from comparison import LONG
from django.core.handlers.asgi import ASGIHandler
from test_handler_endings import (
    Ending,
    asgi_scope,
    django_app,
    endings,
    fastapi_app,
    flask_app,
    outcome,
    resources,
    wsgi_environ,
)

SAMPLE = 200 if LONG else 6
SUCCESSES = [
    Ending(action, 201, "none", Exception, style, middleware)
    for action in ("returns", "streams")
    for style, middleware in (("plain", "none"), ("variant", "passes"))
]
BODIES = {"returns": b"done", "streams": b"ab"}


def leave_wsgi(app, key, _monkeypatch):
    """A WSGI server notices the departure when it fails to send a chunk, and then closes the response."""
    with suppress(Exception):  # A server logs it.
        response = app(wsgi_environ(key), lambda *_: None)
        try:
            next(iter(response), None)
        finally:
            response.close()


def leave_asgi(moment):
    """The client leaves when the handler or the response starts. Like uvicorn, the server discards later messages."""

    async def serve(app, key, monkeypatch):
        loop, has_left, pending = asyncio.get_running_loop(), asyncio.Event(), [{"type": "http.request"}]

        def on_acquire(name):
            if name == moment:
                loop.call_soon_threadsafe(has_left.set)

        async def receive():
            if pending:
                return pending.pop()
            await has_left.wait()
            return {"type": "http.disconnect"}

        async def send(_message):
            has_left.set()
            await asyncio.sleep(0)

        with monkeypatch.context() as patch:
            patch.setattr(resources, "on_acquire", on_acquire)
            async with asyncio.timeout(120):
                with suppress(Exception):
                    await app(asgi_scope(key), receive, send)
                # The end of the loop would cancel a handler that hangs, and so run its `finally`.
                await asyncio.to_thread(until, is_released)

    return lambda *arguments: asyncio.run(serve(*arguments))


def under_django_asgi(leave):
    return lambda _wsgi_app, *arguments: leave(ASGIHandler(), *arguments)


DEPARTURES = {
    "flask": (flask_app, leave_wsgi),
    "django, wsgi": (django_app, leave_wsgi),
    "django, asgi, during the handler": (django_app, under_django_asgi(leave_asgi("handler"))),
    "django, asgi, during the response": (django_app, under_django_asgi(leave_asgi("response"))),
    "fastapi, during the handler": (fastapi_app, leave_asgi("handler")),
    "fastapi, during the response": (fastapi_app, leave_asgi("response")),
}


def is_released():
    if resources.held == ["stream"]:  # Starlette leaves an unfinished generator to the garbage collector.
        gc.collect()
    return not resources.held


@pytest.mark.filterwarnings("ignore:StreamingHttpResponse must consume")
@pytest.mark.parametrize("mode", ["transaction", "attempt"])
@pytest.mark.parametrize("departure", DEPARTURES)
def test_client_that_leaves(database, monkeypatch, departure, mode):
    create, leave = DEPARTURES[departure]
    for ending in SUCCESSES + random.Random(2).sample(endings(), SAMPLE):
        database.execute("DELETE FROM entry")
        app, key = create(ending, {"mode": mode, "scope": lambda: "ada"}, monkeypatch), uuid.uuid4().hex
        leave(app, key, monkeypatch)
        until(is_released)
        running = "SELECT FROM idempotency.idempotency_record WHERE request_key = %s AND state = 'in_progress'"
        until(lambda: not database.execute(running, [key]).rowcount)  # noqa: B023

        retry, written = outcome(database, app, key)
        if ending in SUCCESSES:  # The row is unique, so a second run after a commit would fail.
            assert retry == (201, BODIES[ending.action]), ending
            assert written == ["a"], ending
