"""Compares the body that a route gets with the body that the server has delivered, before any middleware."""

from fastapi import Request
from starlette.types import Message, Receive, Scope

from .._attempt.exchange import NAME
from .._http.body import cut_error

_INPUT = "pg_idempotency.input"


class Input:
    """Observes the server's ASGI `receive`."""

    def __init__(self, scope: Scope, receive: Receive) -> None:
        scope[_INPUT], self._receive = self, receive
        self.has_bytes = self.is_cut = self._is_whole = False

    async def receive(self) -> Message:
        message = await self._receive()
        if message["type"] == "http.request":
            self.has_bytes |= bool(message.get("body"))
            self._is_whole = not message.get("more_body")
        elif message["type"] == "http.disconnect":
            self.is_cut = not self._is_whole
        return message


def check_whole(request: Request) -> None:
    """Raises `InvalidArgumentError` after a disconnect, which middleware that buffers can take for the body's end."""
    if (source := request.scope.get(_INPUT)) and source.is_cut:
        raise cut_error()


def is_consumed_by_middleware(request: Request) -> bool:
    """Whether none of the body has reached the route, as after request.form() in a BaseHTTPMiddleware."""
    source, headers = request.scope.get(_INPUT), request.headers
    if not (source and source.has_bytes) or request.scope[NAME].received:
        return False
    # A sub-request can have its own empty body, and a decompressed body can be empty too.
    is_announced = int(headers.get("content-length", 0)) > 0 or "transfer-encoding" in headers
    return is_announced and "content-encoding" not in headers
