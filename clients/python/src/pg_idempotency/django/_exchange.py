"""A protected request's transaction, from the decorator until the response is complete."""

import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from io import BytesIO
from typing import Any

from django.core.exceptions import BadRequest, PermissionDenied, SuspiciousOperation
from django.core.handlers.exception import response_for_exception
from django.db import Error, connections, transaction
from django.http import Http404, HttpResponse

from .. import http
from .._drivers import Django
from .._reservation import AWAIT_DURABILITY, Reservation
from .._route import Route
from .._sql import Key
from ..errors import ConfigurationError
from ._request import fingerprint

CLIENT_ERRORS = Http404, PermissionDenied, BadRequest, SuspiciousOperation


class Exchange(Reservation):
    """Call `run`, then `handler_raised` if an exception reaches the framework, then `finish` or `close`.

    The atomic block may outlast one that the application has opened around the decorator. Django keeps the blocks'
    state in a stack on the connection, so that block then ends this one's savepoint, and this one ends the transaction.
    """

    def __init__(self, route: Route, key: Key, request: Any, using: str) -> None:
        match = getattr(request, "resolver_match", None)
        super().__init__(route, key, f"/{match.route} ({match.view_name})" if match else "a view")
        self.request, self.using, self.connection = request, using, connections[using]
        self.database = Django(self.connection)
        self.is_enclosed = self.database.in_block()
        self.is_open = self.has_committed = self.is_replay = False
        self.replacement: HttpResponse | None = None
        self.cleanup = ExitStack()

    def run(self, view: Callable[[], Any]) -> Any:
        """Returns the view's result, or else `replacement`."""
        try:
            if replay := self._begin():
                self._end(commit=True)
                self.is_replay, self.replacement = True, django_response(replay)
            else:
                return view()
        except BaseException as error:
            if isinstance(error, Exception) and (problem := http.problem(error)):
                self.close()
                self.replacement = problem_response(problem)
            else:
                # The caller may catch the error and run queries, which an aborted transaction would reject.
                if isinstance(error, Error) or not isinstance(error, Exception) or self.connection.needs_rollback:
                    self.close()
                raise
        return self.replacement

    def client_error(self, error: Exception) -> Any:
        """Raises the error again for Django, unless its response is needed now, to be stored with kept writes."""
        if self.is_open:
            self.handler_raised(writes_survive=not self.is_enclosed)
        if self.is_open and self.keeps_writes():
            return response_for_exception(self.request, error)
        if not self.is_enclosed:
            self.report(400)
        raise error

    def finish(self, response: Any) -> Any:
        """Stores the response and commits, if the rules allow it. Returns the response to send."""
        try:
            if self.replacement is not None:
                if self.is_replay and self.route.durable_replays:
                    self.database.execute(AWAIT_DURABILITY)
                return self.replacement
            if self.is_open:
                if hasattr(response, "render"):
                    response = response.render()
                complete = _read(self.route, response)
                self._end(commit=self.aborted(complete) if self.connection.needs_rollback else self.settle(complete))
            self.report(response.status_code)
            return response
        except Exception as error:
            self.close()
            # After COMMIT, the error comes from an on_commit callback.
            if self.has_committed or not (problem := http.problem(error)):
                raise
            return problem_response(problem)
        finally:
            self.close()

    def close(self) -> None:
        with suppress(Error):  # The server rolls back the transaction of a lost connection.
            self._end(commit=False)

    def _begin(self) -> http.Response | None:
        identity = fingerprint(self.request, self.route.max_request_bytes)
        is_outermost = not self.database.in_transaction()
        in_request_transaction = self.is_enclosed and self.connection.settings_dict["ATOMIC_REQUESTS"]
        self.cleanup.enter_context(transaction.atomic(self.using, savepoint=not in_request_transaction))
        self.is_open = True
        if is_outermost:
            self.connection.on_commit(lambda: setattr(self, "has_committed", True))
        replay = self.reserve(identity, self.request.META.get("HTTP_ACCEPT_ENCODING"))
        # execute_wrapper() removes the last wrapper, which may be the application's by then.
        self.connection.execute_wrappers.insert(0, self._observe)
        self.cleanup.callback(self.connection.execute_wrappers.remove, self._observe)
        return replay

    def _end(self, *, commit: bool) -> None:
        if self.is_open:
            self.is_open = False
            if not commit:
                self.connection.needs_rollback = True
            self.cleanup.close()

    def _observe(self, execute: Callable[..., object], sql: object, *arguments: object) -> object:
        self.observe(str(sql))
        return execute(sql, *arguments)


def problem_response(problem: http.Response) -> HttpResponse:
    # ATOMIC_REQUESTS would commit, because it no longer sees the exception.
    for connection in connections.all(initialized_only=True):
        if connection.settings_dict["ATOMIC_REQUESTS"] and Django(connection).in_block():
            connection.set_rollback(True)
    return django_response(problem)


def django_response(source: http.Response) -> HttpResponse:
    response = HttpResponse(source.body, status=source.status)
    del response["Content-Type"]
    for name, value in source.headers:
        response[name] = f"{response[name]}, {value}" if name in response else value
    return response


def _read(route: Route, response: Any) -> http.Response:
    if getattr(response, "is_async", False):
        raise ConfigurationError("an asynchronous streaming response cannot be read in the view's transaction")
    body, deadline = BytesIO(), time.monotonic() + route.response_timeout
    for chunk in response:
        route.check_response_size(body.tell() + len(chunk))
        if time.monotonic() > deadline:
            raise route.timeout_error()
        body.write(chunk)
    if response.streaming:
        response.streaming_content = [body.getvalue()]
    return http.Response(response.status_code, list(response.items()), body.getvalue())
