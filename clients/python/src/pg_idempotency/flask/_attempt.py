"""mode="attempt" for Flask: a decorator that claims the key, and WSGI middleware that stores the response.

The middleware wraps `app.wsgi_app`, with its `start_response` and body. The decorator alone would miss the responses of
error handlers, the changes of after_request functions, and a stream that fails.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial, wraps
from http import HTTPStatus
from typing import Any
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from flask import Response, abort, after_this_request, current_app, request

from .._attempt.engines import EngineSource, check_source
from .._attempt.exchange import NAME, Exchange, RouteAttempt, Skipped, is_enclosed, mapping_errors
from .._attempt.stream_relay import Relay
from .._http.options import Scope
from .._http.route import Route
from .._support.blocking import run
from ..errors import setup_error
from ._request import fingerprint

_HAS_CLAIMED = "_idempotency_has_claimed"
_PHRASES = {status.value: status.phrase for status in HTTPStatus}


def current_attempt() -> RouteAttempt | None:
    """Returns the attempt of the current request, or None unless it has a key and a route with `mode="attempt"`."""
    exchange: Exchange | None = request.environ.get(NAME)
    return exchange.attempt if exchange else None


def free_own_attempt() -> None:
    """Declares the attempt not performed, but only if this request has claimed it.

    A sub-request with a copy of the environ shares the attempt of a view that may already have acted.
    """
    if (attempt := current_attempt()) and hasattr(request, _HAS_CLAIMED):
        attempt.not_performed()


def protect(
    view: Callable[..., Any], route: Route, session: Callable[[], object] | None, scope: Callable[[], Scope]
) -> Callable[..., Any]:
    """Wraps a view so that it runs only after the key is claimed. `Middleware` records its response."""
    check_source(session, route.attempt_pool, allows_async=False)

    def claim() -> Exchange | None:
        """Claims the key and returns the exchange, or None if unprotected. Raises `Skipped` for a replay."""
        exchange: Exchange | None = request.environ.get(NAME)
        if exchange and exchange.route:
            return exchange
        with mapping_errors(exchange):
            sent = route.sent_key(request.method, request.headers.get)
            if not route.applies(request.method, sent):
                return None
            with (report := route.report(sent)).sending_errors():
                if not exchange:
                    raise setup_error('mode="attempt" needs Idempotency.init_app(app)')
                report.key = route.key(scope(), sent)
                if not report.key:
                    return None
                exchange.report = report
                source = EngineSource(session or object, route.attempt_pool)
                if not route.supports(source, current_app.config.get("IDEMPOTENCY_REQUIRE_POSTGRESQL", True)):
                    exchange.report = None
                    return None
                identity, encodings = fingerprint(route.max_request_bytes), request.headers.get("Accept-Encoding")
                run(exchange.claim(source.blocking_store(), route, report, identity, encodings))
                setattr(request, _HAS_CLAIMED, True)
        return exchange

    @wraps(view)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        handler = current_app.ensure_sync(view)
        try:
            if not (exchange := claim()):
                return handler(*args, **kwargs)
            try:
                with exchange.running():
                    return handler(*args, **kwargs)
            finally:
                after_this_request(partial(_note_original, exchange))
        except Skipped as skipped:
            status, headers, body = skipped.response
        # This skips outer decorators, as the stored response has their changes.
        abort(Response(body, status, list(headers)))

    return wrapper


def _note_original(exchange: Exchange, response: Any) -> Any:
    """Records the status and the header names before the after_request functions change them."""
    exchange.original = response.status_code, [name for name, _ in response.headers]
    return response


class Middleware:
    """Runs each request with an `Exchange`, which copies or replaces the response if a view has a key."""

    def __init__(self, app: WSGIApplication) -> None:
        self.app = app

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        if is_enclosed(environ):
            return self.app(environ, start_response)
        exchange = environ[NAME] = Exchange()
        body = _Body(exchange, start_response)
        try:
            chunks = self.app(environ, body.start)
        except BaseException as error:
            exchange.end(error)
            run(exchange.recorded())
            raise
        # Other middleware may call the application only when the server reads the body.
        return body.wrap(chunks) if exchange.route or exchange.replacement or not body.has_started else chunks


class _Body:
    """The WSGI response, which passes through the exchange on its way to the server."""

    def __init__(self, exchange: Exchange, start_response: StartResponse) -> None:
        self._exchange, self._start_response, self.has_started = exchange, start_response, False

    def start(self, status: str, headers: list[tuple[str, str]], *error: Any) -> Callable[[bytes], object]:
        """The application's `start_response`. Sends the replacement's headers instead, if there is one."""
        exchange, self.has_started = self._exchange, True
        exchange.start(int(status[:3]), headers)
        if exchange.replacement:
            fresh = exchange.substitute(headers)
            self._start_response(f"{fresh.status} {_PHRASES.get(fresh.status, 'Unknown')}", list(fresh.headers), *error)
            # Serves as a write() that discards its argument.
            return len
        write = self._start_response(status, headers, *error)
        return lambda chunk: (exchange.add(chunk), write(chunk))

    def wrap(self, chunks: Iterable[bytes]) -> "_Body":
        """Sets the application's body as the source of this one."""
        self._chunks, self._relay = chunks, Relay(self._exchange, _unless_replaced(self._exchange, chunks))
        return self

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return next(self._relay.chunks)

    def close(self) -> None:
        try:
            self._relay.drain()
        finally:
            if hasattr(self._chunks, "close"):
                self._chunks.close()


def _unless_replaced(exchange: Exchange, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the application's chunks, or else the body of the replacement."""
    source = iter(chunks)
    # A withheld stream may be endless.
    while not exchange.is_withheld and (chunk := next(source, None)) is not None:
        if not exchange.replacement:
            yield chunk
    if exchange.replacement:
        yield exchange.replacement.body
