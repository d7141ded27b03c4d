"""Holds a response until Flask's teardown functions, which may commit the session, have run.

It replaces the response's `__call__`, through a temporary subclass. Flask would otherwise pass the status to the server
before the teardown, and a client could see a success whose writes are never committed.
"""

import weakref
from collections.abc import Callable, Iterator
from contextlib import closing
from contextvars import copy_context
from functools import cache, partial
from typing import Any

from flask import Flask, Response, has_app_context
from werkzeug.exceptions import InternalServerError

from ... import http
from ..._support.log import logger
from ..._transaction.session import SessionReservation


def send_after_teardown(app: Flask, response: Any, reservation: SessionReservation) -> None:
    """Makes the response commit and start only when the server reads its body.

    Flask calls the response before the teardown, but WSGI lets its headers wait for the first iteration.
    """
    response.idempotency_body = partial(_Body, app, reservation)
    response.__class__ = _deferring(response.__class__)


@cache
def _deferring(base: Any) -> type:
    """Returns a subclass of a response class whose first call restores the class, and returns a `_Body`."""

    def call(response: Any, environ: Any, start_response: Any) -> object:
        response.__class__ = base
        return vars(response).pop("idempotency_body")(response, environ, start_response)

    return type(base.__name__, (base,), {"__call__": call})


def _close(reservation: SessionReservation) -> None:
    """Rolls back and reports a failure, unless the request has already committed or reported its outcome."""
    reservation.close()
    reservation.report.end(500)


class _Body:
    """A WSGI body that ends the transaction when the server starts reading it, and then sends the response."""

    def __init__(
        self, app: Flask, reservation: SessionReservation, response: Response, environ: Any, start_response: Any
    ) -> None:
        self.app, self.reservation, self.response = app, reservation, response
        self.environ, self.start_response = environ, start_response
        reservation.report.context = copy_context()
        # If a teardown function raises an exception, the server never receives this object.
        self.close: Callable[[], object] = weakref.finalize(self, _close, reservation)

    def __iter__(self) -> Iterator[bytes]:
        response = self._finish_held()
        self.reservation.report.end(response.status_code)
        body: Any = response(self.environ, self.start_response)
        with closing(body):
            yield from body

    def _finish_held(self) -> Response:
        """Ends the transaction and runs the after_commit callbacks. Returns the response, or an error in its place."""
        try:
            # A test may have pushed an application context, whose teardown is then still to come.
            self.reservation.finish_held(cleanup_is_over=not has_app_context())
        except Exception as error:
            self.response.close()
            return self._error_response(error)
        finally:
            self.reservation.guard.leave()
        if self.reservation.callbacks:
            with self.app.app_context():
                self.reservation.run_after_commit()
        return self.response

    def _error_response(self, error: Exception) -> Response:
        """Returns the response for a failed commit. It keeps the CORS headers, so that a browser can read it."""
        if problem := http.problem(error):
            response = Response(problem.body, problem.status, problem.headers)
        else:
            logger.error("could not commit the request", exc_info=error)
            response = Response(InternalServerError().get_body(), 500)
        response.headers.extend(
            [pair for pair in self.response.headers if pair[0].lower().startswith("access-control-")]
        )
        return response
