"""Reports when the server begins and ends a request that has the header X-Trace, whose client may have gone.

X-Trace  a name, which is printed after "arrived" and after "finished"
X-Gate   a path. Middleware waits until that file exists, as for slow authentication. Node waits for the disconnect.
X-Read   if present, middleware reads the body before the adapter, as a CSRF check would
"""

import asyncio
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

POLL = 0.001


def report(text: str) -> None:
    os.write(1, f"{text}\n".encode())


@contextmanager
def tracing(name: str) -> Iterator[None]:
    report(f"arrived {name}")
    try:
        yield
    finally:
        report(f"finished {name}")


def traced_wsgi(app: WSGIApplication) -> WSGIApplication:
    def respond(environ: WSGIEnvironment, start_response: StartResponse) -> Iterator[bytes]:
        with tracing(environ["HTTP_X_TRACE"]):
            while "HTTP_X_GATE" in environ and not os.path.exists(environ["HTTP_X_GATE"]):
                time.sleep(POLL)
            response = app(environ, start_response)
            try:
                yield from iter(response)
            finally:
                getattr(response, "close", lambda: None)()

    def dispatch(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        return (respond if "HTTP_X_TRACE" in environ else app)(environ, start_response)

    return dispatch


def traced_asgi(app: Any) -> Any:
    async def dispatch(scope: dict[str, Any], receive: Any, send: Any) -> Any:
        headers = dict(scope.get("headers", ()))
        if b"x-trace" not in headers:
            return await app(scope, receive, send)
        with tracing(headers[b"x-trace"].decode()):
            is_open = b"x-gate" not in headers
            while not is_open:
                is_open = os.path.exists(headers[b"x-gate"])
                await asyncio.sleep(POLL)  # Also after the gate has opened, so that the server sees the disconnect.
            return await app(scope, receive, send)

    return dispatch
