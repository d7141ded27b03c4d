"""Runs a Flask view in the transaction that stores its key.

The decorator reserves the key, and an after_this_request function commits once Flask has built the response. Flask's
signals end the transaction of a request that does not get that far.

The module also wraps the application's `handle_user_exception`. Otherwise an error handler would run in the failed
view's transaction, where its queries could fail and its writes would be rolled back.
"""

from collections.abc import Callable
from functools import partial, wraps
from threading import get_ident
from typing import Any, NoReturn

from flask import (
    Flask,
    Response,
    abort,
    after_this_request,
    current_app,
    got_request_exception,
    has_request_context,
    request,
    request_finished,
    request_tearing_down,
)
from sqlalchemy.orm import Session
from werkzeug.exceptions import HTTPException, InternalServerError

from ... import http
from ..._core.guard.rules import Guard
from ..._core.guard.sqlalchemy import guard_finders
from ..._database.drivers import SqlAlchemy
from ..._http.events import Report
from ..._http.options import Scope
from ..._http.route import Route
from ..._transaction.session import SessionReservation
from ...errors import ConfigurationError
from .._request import fingerprint, route_name
from .teardown import send_after_teardown

# Keys of request.environ. _THREAD identifies the request's own thread, and _RUNNING is present while the view runs.
_RESERVATION = "pg_idempotency.reservation"
_REPORT = "pg_idempotency.report"
_FINGERPRINT = "pg_idempotency.fingerprint"
_THREAD = "pg_idempotency.thread"
_RUNNING = "pg_idempotency.running"


def protect(
    view: Callable[..., Any], route: Route, session: Callable[[], Session], scope: Callable[[], Scope]
) -> Callable[..., Any]:
    """Wraps a view so that it runs in the key's transaction, or is skipped for a replay."""

    @wraps(view)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        handler = partial(current_app.ensure_sync(view), *args, **kwargs)
        # The key is already held if one decorated method calls another, as with super().
        if _RUNNING in request.environ:
            return handler()
        # A retry decorator calls the view again, in the same transaction.
        reservation, replay = open_reservation(), None
        try:
            if not reservation and (reservation := _prepare(route, session, scope)):
                replay = _begin(reservation)
        except Exception as error:
            _discard()
            if report := request.environ.get(_REPORT):
                report.note_error(error)
            raise_mapped(error)
        if replay:
            _discard()
            _abort_with(replay)
        return _run(reservation, handler) if reservation else handler()

    return wrapper


def _prepare(route: Route, get_session: Callable[[], Session], scope: Callable[[], Scope]) -> SessionReservation | None:
    """Checks the key and the session, and creates the reservation. Returns None for an unprotected request."""
    sent = route.sent_key(request.method, request.headers.get)
    if not route.applies(request.method, sent):
        return None
    # The report is reused if a retry decorator begins a second reservation.
    report: Report = request.environ.get(_REPORT) or route.report(sent)
    with report.sending_errors():
        report.key = route.key(scope(), sent)
        if not report.key:
            return None
        request.environ[_REPORT], request.environ[_THREAD] = report, get_ident()
        session = get_session()
        database = SqlAlchemy(session)
        if not route.supports(database, current_app.config.get("IDEMPOTENCY_REQUIRE_POSTGRESQL", True)):
            del request.environ[_REPORT], request.environ[_THREAD]
            return None
    if session is not get_session():
        raise ConfigurationError("session must return the request's session, as a scoped_session does")
    reservation = SessionReservation(session, route, report, route_name(), joins_block=not database.in_block())
    reservation.cleanup_decides_status = True
    return reservation


def _begin(reservation: SessionReservation) -> http.Response | None:
    """Reserves the key and schedules `_finish`, or returns the stored response."""
    _wrap_exception_handling(current_app)
    if _FINGERPRINT not in request.environ:  # The body is read before a connection is taken.
        request.environ[_FINGERPRINT] = fingerprint(reservation.route.max_request_bytes)
    request.environ[_RESERVATION] = reservation
    replay = reservation.begin(request.environ[_FINGERPRINT], request.headers.get("Accept-Encoding"))
    if not replay:
        reservation.guard.enter()
        # This runs after outer decorators and error handlers, and before the after_request functions.
        after_this_request(partial(_finish, reservation))
    return replay


def _run(reservation: SessionReservation, handler: Callable[[], Any]) -> Any:
    """Calls the view. Responds to the package's 409 or 5xx, and leaves other exceptions to Flask."""
    reservation.raised, reservation.passed_on, request.environ[_RUNNING] = False, None, True
    try:
        return handler()
    except BaseException as error:
        reservation.note_exception()
        if not isinstance(error, Exception):
            _discard()
        elif not reservation.pass_on(error) and (problem := http.problem(reservation.guard.failure or error)):
            reservation.reject()
            _discard()
            _abort_with(problem)
        raise
    finally:
        del request.environ[_RUNNING]


def _finish(reservation: SessionReservation, response: Any) -> Any:
    """Commits or rolls back, unless that must wait for the teardown. Returns the response, or an error in its place."""
    if request.environ.get(_RESERVATION) is not reservation:
        return response
    try:
        if problem := reservation.problem_in_place_of(response.status_code):
            response = _flask_response(problem)
        if reservation.is_open:
            reservation.finish(_buffer_response(reservation.route, response))
        else:
            reservation.check_status(response.status_code)
    except Exception as error:
        if not (problem := http.problem(error)):
            # Flask calls this function again with the response of its handler for all errors, which can be a success.
            reservation.note_raised(error)
            _close()
            raise
        _discard()
        return _flask_response(problem)
    if not reservation.is_open:
        _discard()
        reservation.run_after_commit()
    return response


def open_reservation() -> SessionReservation | None:
    reservation = request.environ.get(_RESERVATION) if has_request_context() else None
    return reservation if reservation and reservation.is_open else None


def _close() -> None:
    """Rolls back unless committed. The reservation stays on the request, so `_finish` still checks the response."""
    if reservation := request.environ.get(_RESERVATION):
        reservation.close()
        reservation.guard.leave()


def _discard() -> None:
    """Closes the reservation and removes it from the request, so that `_finish` leaves the response alone."""
    _close()
    request.environ.pop(_RESERVATION, None)


def _guard_of_request() -> Guard | None:
    """Finds the guard in a thread that runs under copy_current_request_context."""
    reservation = open_reservation()
    return reservation.guard if reservation else None


guard_finders.append(_guard_of_request)


def _wrap_exception_handling(app: Flask) -> None:
    """Wraps handle_user_exception once, to notify the reservation of an exception before its error handler runs.

    Flask has no signal for an exception that it passes to an error handler.
    """
    # setdefault() is atomic, so only one thread wraps the method.
    if app.extensions.setdefault(__name__, first := object()) is not first:
        return
    handle = app.handle_user_exception

    def handle_user_exception(error: Exception) -> Any:
        if not (reservation := request.environ.get(_RESERVATION)):
            return handle(error)
        if reservation.is_open:
            reservation.note_exception()
        reservation.fail(error, _status_of(error))
        if not reservation.is_open:
            _close()
        try:
            return handle(error)
        except Exception as unhandled:
            if unhandled is not reservation.passed_on:
                raise
            after_this_request(partial(_call_handler_for_500, reservation))  # It follows `_finish`.
            return Response(status=500)

    app.handle_user_exception = handle_user_exception  # type: ignore[assignment,method-assign]


def _status_of(error: Exception) -> int | None:
    return getattr(error.response, "status_code", error.code) if isinstance(error, HTTPException) else None


def _call_handler_for_500(reservation: SessionReservation, response: Any) -> Any:
    """Calls the error handler that Flask would call for an unhandled exception, but does not report a crash."""
    if not reservation.has_undone_commits():
        with reservation.calling_handler_for_500():
            current_app.handle_http_exception(InternalServerError(original_exception=reservation.passed_on))
    return response


@got_request_exception.connect
def _unhandled_exception(_app: object, exception: Exception, **_: object) -> None:
    """Rolls back after an unhandled exception. Flask skips after_this_request when it propagates one."""
    if reservation := request.environ.get(_RESERVATION) if has_request_context() else None:
        reservation.note_raised(exception)
        _close()


@request_tearing_down.connect
def _end_at_teardown(_app: object, exc: object = None, **_: object) -> None:
    """Ends a request that has no response. The teardown of a copied request context must not end it."""
    environ = request.environ if has_request_context() else {}
    if environ.get(_THREAD) == get_ident() and _RUNNING not in environ:
        reservation = open_reservation()
        if reservation and (exc is not None or not reservation.held):
            _close()
        if not open_reservation():
            environ[_REPORT].end(500)


@request_finished.connect
def _hold_or_report(app: Flask, response: Response, **_: object) -> None:
    """Delays the response until after the teardown if the transaction is still open, and else reports the outcome."""
    if reservation := open_reservation():
        send_after_teardown(app, response, reservation)
    elif report := request.environ.get(_REPORT):
        report.end(response.status_code)


def _buffer_response(route: Route, response: Response) -> http.Response:
    """Reads the whole response for storing, and replaces its consumed body with the bytes."""
    try:
        body = route.read_body(response.iter_encoded())
    finally:
        if hasattr(response.response, "close"):
            response.response.close()
    response.response, response.direct_passthrough = [body], False
    if "Transfer-Encoding" in response.headers:  # Werkzeug would now add Content-Length, which contradicts it.
        response.automatically_set_content_length = False
    return http.Response(response.status_code, list(response.headers), body)


def raise_mapped(error: Exception) -> NoReturn:
    """Aborts the request with the error's problem+json response, or raises the error if it has none."""
    if problem := http.problem(error):
        _abort_with(problem)
    raise error


def _abort_with(source: http.Response) -> NoReturn:
    """Aborts the request with this response.

    Skips outer decorators, whose changes a stored response already contains, and overrides error handlers.
    """
    response = _flask_response(source)
    after_this_request(lambda _: response)
    abort(response)


def _flask_response(source: http.Response) -> Response:
    response = Response(source.body, source.status)
    del response.headers["Content-Type"]
    response.headers.extend(source.headers)
    return response
