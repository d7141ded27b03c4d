"""Idempotency-Key support for Flask views that use a SQLAlchemy session."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial, wraps
from io import BytesIO
from typing import Any, NoReturn, TypeVar, Unpack, cast

from flask import Response, abort, after_this_request, current_app, request, request_tearing_down
from sqlalchemy.orm import Session

from . import http
from ._after_commit import after_commit
from ._drivers import SqlAlchemy
from ._fingerprint import MULTIPART, form_digest
from ._route import MAX_REQUEST_BYTES, Options, Owner, Route, check_request_size
from ._session import SessionReservation
from .errors import ConfigurationError, InvalidArgumentError

__all__ = ["Idempotency", "after_commit", "fingerprint", "map_errors", "request_key"]

View = TypeVar("View", bound=Callable[..., Any])
_RESERVATION = "pg_idempotency.reservation"
_ALREADY_READ = "the request stream was already read; call request.get_data() before that"


class Idempotency:
    """Creates decorators that run a view once per Idempotency-Key.

    `session` is the views' scoped_session, such as `db.session`, or a function that returns the request's Session.
    `scope()` returns the authenticated owner of the key: a string, an integer, a UUID or `UNPROTECTED`.
    """

    def __init__(
        self, *, session: Callable[[], Session], scope: Callable[[], Owner], **options: Unpack[Options]
    ) -> None:
        self._session, self._scope, self._options = session, scope, options

    def __call__(self, **options: Unpack[Options]) -> Callable[[View], View]:
        """Returns the decorator. Place it below `@app.route` and below any decorator that checks permissions."""
        route = Route(**(self._options | options))

        def decorate(view: View) -> View:
            @wraps(view)
            def wrapper(*args: Any, **kwargs: Any) -> Any:
                handler = partial(current_app.ensure_sync(view), *args, **kwargs)
                try:
                    reservation = self._prepare(route)
                except Exception as error:
                    _raise_mapped(error)
                return _run(reservation, handler) if reservation else handler()

            return cast(View, wrapper)

        return decorate

    def _prepare(self, route: Route) -> SessionReservation | None:
        header = request.headers.get("Idempotency-Key")
        # A decorated method may call another, as with super().
        if not route.applies(request.method, header) or _RESERVATION in request.environ:
            return None
        if not (key := route.key(self._scope(), header)):
            return None
        session = self._session()
        if not route.supports(SqlAlchemy(session), current_app.config.get("IDEMPOTENCY_REQUIRE_POSTGRESQL", True)):
            return None
        if session is not self._session():
            raise ConfigurationError("session must return the request's session, as a scoped_session does")
        return SessionReservation(session, route, key, f"{request.url_rule} ({request.endpoint})")


def map_errors(view: View) -> View:
    """Turns this package's errors and temporary database failures into problem+json responses."""

    @wraps(view)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        try:
            return current_app.ensure_sync(view)(*args, **kwargs)
        except Exception as error:
            _raise_mapped(error)

    return cast(View, wrapper)


def request_key() -> str:
    """Returns the current request's Idempotency-Key, or raises `InvalidKeyError`."""
    return http.parse_key(request.headers.get("Idempotency-Key"))


def fingerprint(max_request_bytes: int = MAX_REQUEST_BYTES) -> dict[str, str]:
    """Returns the current request's fingerprint. Call it before reading `request.stream`."""
    length = request.content_length
    check_request_size(length or 0, max_request_bytes)
    state = request.__dict__
    was_opened, has_form = "stream" in state, "form" in state
    # A chunked body has no length that would reveal missing bytes.
    is_opened_chunked = was_opened and "Transfer-Encoding" in request.headers
    if is_opened_chunked and not has_form and "_cached_data" not in state:
        raise ConfigurationError(_ALREADY_READ)
    if length is None:
        _buffer_chunked_body(max_request_bytes)
    is_large_upload = request.mimetype == MULTIPART and (length or 0) > MAX_REQUEST_BYTES
    data = b"" if is_large_upload else request.get_data()
    check_request_size(len(data), max_request_bytes)
    is_parsed = (has_form or is_large_upload) and not data and _form_accounts_for(length)
    is_missing = len(data) < length if length else is_opened_chunked and bool(request.mimetype) and not data
    if is_missing and not is_parsed and (was_opened or not is_large_upload):
        raise ConfigurationError(_ALREADY_READ)
    if data:
        request.stream = BytesIO(data)
    if request.mimetype == MULTIPART:
        if not request.mimetype_params.get("boundary"):  # Flask would treat any such body as an empty form.
            raise InvalidArgumentError("the Content-Type of a multipart form must name its boundary")
        body = http.multipart_digest(_parts())
    elif is_parsed:  # Flask has parsed it without keeping its bytes.
        body = form_digest((name.encode(), value.encode()) for name, value in request.form.items(multi=True))
    else:
        body = http.body_digest(request.content_type, data)
    return http.fingerprint(request.method, request.root_path + request.path, request.query_string, body)


def _form_accounts_for(length: int | None) -> bool:
    """Flask parses a consumed stream as an empty form, so an empty form counts only if the length proves it empty."""
    if request.form or request.files:
        return True
    last_line = f"\r\n--{request.mimetype_params.get('boundary', '')}--\r\n"
    return request.mimetype == MULTIPART and length is not None and length <= len(last_line)


def _buffer_chunked_body(limit: int) -> None:
    if "Transfer-Encoding" in request.headers and "wsgi.input_terminated" not in request.environ:
        raise InvalidArgumentError("the server cannot read a chunked request body; send Content-Length")
    buffer = BytesIO()
    while chunk := request.stream.read(65536):
        check_request_size(buffer.tell() + len(chunk), limit)
        buffer.write(chunk)
    buffer.seek(0)
    request.stream = buffer


def _parts() -> Iterator[http.Part]:
    for name, value in request.form.items(multi=True):
        yield http.Part(name, [value.encode()])
    for name, upload in request.files.items(multi=True):
        position = upload.stream.tell()
        upload.stream.seek(0)
        yield http.Part(name, iter(partial(upload.stream.read, 65536), b""), upload.filename, upload.content_type)
        upload.stream.seek(position)


def _run(reservation: SessionReservation, handler: Callable[[], Any]) -> Any:
    request.environ[_RESERVATION] = reservation
    try:
        identity = fingerprint(reservation.route.max_request_bytes)
        replay = reservation.begin(identity, request.headers.get("Accept-Encoding"))
    except Exception as error:
        reservation.close()
        _raise_mapped(error)
    if replay:
        reservation.close()
        _respond(replay)
    # This runs after outer decorators and error handlers, and before the after_request functions.
    after_this_request(partial(_finish, reservation))
    try:
        return handler()
    except Exception as error:
        if problem := http.problem(error):
            reservation.close()
            _respond(problem)
        reservation.fail()
        raise


def _finish(reservation: SessionReservation, response: Any) -> Any:
    try:
        with closing(reservation):
            if reservation.is_open:
                reservation.finish(_read(reservation.route, response))
            reservation.report(response.status_code)
    except Exception as error:
        if not (problem := http.problem(error)):
            raise
        return _flask_response(problem)
    reservation.confirm()
    return response


@request_tearing_down.connect
def _close(_app: object, **_: object) -> None:
    """Flask skips after_this_request when it propagates an exception."""
    if reservation := request.environ.pop(_RESERVATION, None):
        reservation.close()


def _read(route: Route, response: Response) -> http.Response:
    body, deadline = BytesIO(), time.monotonic() + route.response_timeout
    try:
        for chunk in response.iter_encoded():
            route.check_response_size(body.tell() + len(chunk))
            if time.monotonic() > deadline:
                raise route.timeout_error()
            body.write(chunk)
    finally:
        if hasattr(response.response, "close"):
            response.response.close()
    response.response, response.direct_passthrough = [body.getvalue()], False
    return http.Response(response.status_code, list(response.headers), body.getvalue())


def _raise_mapped(error: Exception) -> NoReturn:
    if problem := http.problem(error):
        _respond(problem)
    raise error


def _respond(source: http.Response) -> NoReturn:
    """Skips outer decorators, whose changes a stored response already contains, and overrides error handlers."""
    response = _flask_response(source)
    after_this_request(lambda _: response)
    abort(response)


def _flask_response(source: http.Response) -> Response:
    response = Response(source.body, source.status)
    del response.headers["Content-Type"]
    response.headers.extend(source.headers)
    return response
