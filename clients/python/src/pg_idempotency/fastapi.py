"""Idempotency-Key support for FastAPI routes that use a SQLAlchemy session."""

import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, TypeVar, Unpack
from urllib.parse import unquote_to_bytes

import anyio
from fastapi import Depends, FastAPI, Header, Request, params
from fastapi.dependencies.models import Dependant
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session
from starlette.datastructures import FormData
from starlette.middleware import Middleware
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from . import http
from ._fingerprint import FORM, MULTIPART, form_digest, media_type
from ._route import MAX_REQUEST_BYTES, Options, Route, check_request_size
from ._session import Reservation
from .errors import ConfigurationError

if TYPE_CHECKING:  # Importing it requires greenlet, which a synchronous application may not have.
    from sqlalchemy.ext.asyncio import AsyncSession

__all__ = ["Idempotency", "fingerprint", "request_key"]

T = TypeVar("T")
_SCOPE_KEY = "pg_idempotency"


class Idempotency:
    """Creates dependencies that run a route once per Idempotency-Key.

    `session` is the dependency that provides the handlers' Session or AsyncSession. `scope` is a dependency that
    authenticates the request and returns the owner of the key: a string, an integer or a UUID.
    """

    def __init__(
        self, *, session: Callable[..., object], scope: Callable[..., object], **options: Unpack[Options]
    ) -> None:
        self._session, self._scope, self._options = session, scope, options

    def init_app(self, app: FastAPI) -> None:
        """Adds the middleware that holds responses back until COMMIT."""
        # Innermost, so that compression, CORS and request IDs apply to each replay and are not stored.
        app.user_middleware.append(Middleware(_Middleware))

    def __call__(self, **options: Unpack[Options]) -> params.Depends:
        """Returns the dependency for a route or router. List it after the dependencies that check permissions."""
        route = Route(**(self._options | options))
        # Threads that wait for a connection must not occupy those that the connections' handlers need.
        connecting = anyio.CapacityLimiter(40)

        async def idempotent(
            request: Request,
            owner: Annotated[object, Depends(self._scope)],
            session: Annotated[Any, Depends(self._session)],
            idempotency_key: Annotated[str | None, Header()] = None,
        ) -> AsyncIterator[None]:
            exchange = _exchange(request)
            if not route.applies(request.method, idempotency_key):
                yield
                return
            try:
                self._check_single_session(request.scope["route"].dependant)
                key = route.key(owner, _header(request))
                identity = await fingerprint(request, route.max_request_bytes)
                reservation = Reservation(getattr(session, "sync_session", session), route, key)
                exchange.hold(session, reservation)
                exchange.replacement = await exchange.run(partial(reservation.begin, identity), connecting)
                if exchange.replacement:
                    raise _Replayed
                yield
            except Exception as error:
                exchange.fail(error)
                raise
            finally:
                await exchange.close()

        return params.Depends(idempotent)

    def _check_single_session(self, dependant: Dependant) -> None:
        """FastAPI creates a second session for these forms, and its work would commit without the key."""
        for child in dependant.dependencies:
            if child.call is self._session and (not child.use_cache or getattr(child, "scope", None) == "function"):
                raise ConfigurationError('the session dependency must not use scope="function" or use_cache=False')
            self._check_single_session(child)


def request_key(request: Request) -> str:
    """Returns the request's Idempotency-Key, or raises `InvalidKeyError`. Enables error mapping for the request."""
    _exchange(request).maps_errors = True
    return http.parse_key(_header(request))


async def fingerprint(request: Request, max_request_bytes: int = MAX_REQUEST_BYTES) -> dict[str, str]:
    """Returns the request's fingerprint. Call it before reading `request.stream()`."""
    exchange = _exchange(request)
    exchange.maps_errors, exchange.max_request_bytes = True, max_request_bytes
    check_request_size(max(exchange.received, int(request.headers.get("content-length", 0))), max_request_bytes)
    media = media_type(request.headers.get("content-type"))
    try:
        if media == MULTIPART:
            body = await anyio.to_thread.run_sync(http.multipart_digest, _parts(await request.form()))
        elif media == FORM:
            body = await _form_digest(request)
        else:
            body = http.body_digest(media, await request.body())
    except RuntimeError as error:
        raise ConfigurationError("the request stream was already read; await request.body() before that") from error
    raw_path = request.scope.get("raw_path")
    path = unquote_to_bytes(raw_path) if raw_path else request.scope["path"]
    return http.fingerprint(request.method, path, request.scope["query_string"], body)


def _header(request: Request) -> str | None:
    values = request.headers.getlist("idempotency-key")
    return ",".join(values) if values else None


async def _form_digest(request: Request) -> str:
    try:
        return http.body_digest(FORM, await request.body())
    except RuntimeError:  # FastAPI has parsed the form without keeping its bytes.
        fields = (await request.form()).multi_items()
        return form_digest((name.encode(), str(value).encode()) for name, value in fields)


def _parts(form: FormData) -> Iterator[http.Part]:
    for name, value in form.multi_items():
        if isinstance(value, str):
            yield http.Part(name, [value.encode()])
        else:
            value.file.seek(0)
            yield http.Part(name, iter(partial(value.file.read, 65536), b""), value.filename, value.content_type)
            value.file.seek(0)


def _exchange(request: Request) -> "_Exchange":
    exchange = request.scope.get(_SCOPE_KEY)
    if not isinstance(exchange, _Exchange):
        raise ConfigurationError("call Idempotency.init_app(app) before the application starts")
    return exchange


class _Replayed(Exception):
    """Skips the handler."""


class _Exchange:
    """One request and its response. Messages pass through unchanged unless a reservation is open."""

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.scope, self.server_receive, self.server_send = scope, receive, send
        self.received, self.max_request_bytes = 0, math.inf
        self.maps_errors = self.started = False
        self.reservation: Reservation | None = None
        self.replacement: http.Response | None = None
        self.timeout = anyio.CancelScope()

    def hold(self, session: "Session | AsyncSession", reservation: Reservation) -> None:
        if self.reservation:
            raise ConfigurationError("the route has more than one idempotency dependency")
        self.session, self.reservation, self.route = session, reservation, reservation.route
        self.head: Message = {}
        self.body = bytearray()
        # A file that the server sends by path could not be stored.
        extensions = self.scope.get("extensions") or {}
        self.scope["extensions"] = {name: extensions[name] for name in extensions if name != "http.response.pathsend"}

    async def run(self, work: Callable[[], T], limiter: anyio.CapacityLimiter | None = None) -> T:
        with anyio.CancelScope(shield=True):
            if hasattr(self.session, "run_sync"):
                result: T = await self.session.run_sync(lambda _: work())
            else:
                result = await anyio.to_thread.run_sync(work, limiter=limiter or anyio.CapacityLimiter(1))
        return result

    async def close(self) -> None:
        reservation, self.reservation = self.reservation, None
        if reservation:
            self.timeout.deadline = math.inf
            with suppress(SQLAlchemyError):  # The server rolls back the transaction of a lost connection.
                await self.run(reservation.close)

    def fail(self, error: Exception) -> None:
        if not self.started:
            self.replacement = self.replacement or http.problem(error)

    async def receive(self) -> Message:
        message = await self.server_receive()
        self.received += len(message.get("body", b""))
        check_request_size(self.received, self.max_request_bytes)
        return message

    async def send(self, message: Message) -> None:
        if self.replacement:
            return
        if self.reservation and message["type"] == "http.response.start":
            self.head = message
            self.timeout.deadline = anyio.current_time() + self.route.response_timeout
        elif self.reservation and message["type"] == "http.response.body":
            self.body += message.get("body", b"")
            self.route.check_response_size(len(self.body))
            if message.get("more_body"):
                await anyio.lowlevel.checkpoint()
            else:
                await self._finish(self.reservation)
        else:
            self.started = True
            await self.server_send(message)

    async def _finish(self, reservation: Reservation) -> None:
        self.timeout.deadline = math.inf
        headers = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in self.head.get("headers", ())]
        response = http.Response(self.head["status"], headers, bytes(self.body))
        await self.run(partial(reservation.finish, response))
        await self.close()
        await self.send(self.head)
        await self.send({"type": "http.response.body", "body": response.body})


class _Middleware:
    def __init__(self, app: ASGIApp) -> None:
        self.app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        exchange = scope[_SCOPE_KEY] = _Exchange(scope, receive, send)
        try:
            with exchange.timeout:
                await self.app(scope, exchange.receive, exchange.send)
            if exchange.timeout.cancelled_caught:
                raise exchange.route.timeout_error()
        except Exception as error:
            if exchange.maps_errors:
                exchange.fail(error)
            if not exchange.replacement:
                raise
        finally:
            scope.pop(_SCOPE_KEY, None)
        if response := exchange.replacement:
            headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in response.headers]
            if response.status not in (204, 304):
                headers.append((b"content-length", b"%d" % len(response.body)))
            await send({"type": "http.response.start", "status": response.status, "headers": headers})
            await send({"type": "http.response.body", "body": response.body})
