"""Idempotency-Key support for Django and Django REST framework views."""

import time
from collections.abc import Callable, Iterator
from functools import wraps
from io import BytesIO
from typing import Any, ParamSpec, Unpack
from uuid import UUID

from asgiref.sync import iscoroutinefunction
from django.core.exceptions import RequestDataTooBig
from django.db import DEFAULT_DB_ALIAS, connections, migrations, transaction
from django.http import HttpRequest, HttpResponse, HttpResponseBase, RawPostDataException

from . import http
from ._drivers import Django
from ._fingerprint import MULTIPART, media_type
from ._route import MAX_REQUEST_BYTES, Options, Route, aborted, check_request_size, store
from ._sql import DEFAULT_SCHEMA
from ._sync import install
from .errors import ConfigurationError, RequestTooLargeError

__all__ = ["fingerprint", "idempotent", "map_errors", "migration", "request_key"]

P = ParamSpec("P")


def idempotent(
    *, scope: Callable[[Any], str | int | UUID | None], using: str = DEFAULT_DB_ALIAS, **options: Unpack[Options]
) -> Callable[[Callable[P, HttpResponseBase]], Callable[P, HttpResponseBase]]:
    """Runs a view function or method once per Idempotency-Key, in a transaction on the database `using`.

    `scope(request)` returns the authenticated owner of the key. Place the decorator below `@api_view` and below
    any decorator that checks permissions.
    """
    route = Route(**options)

    def decorate(view: Callable[P, HttpResponseBase]) -> Callable[P, HttpResponseBase]:
        if iscoroutinefunction(view):
            raise ConfigurationError("@idempotent requires a synchronous view, as Django's transactions do")
        if isinstance(view, type) or hasattr(view, "cls") or getattr(view, "__name__", "") == "dispatch":
            raise ConfigurationError("place @idempotent below @api_view, or on a method such as post() or create()")

        @map_errors
        def protected(request: Any, handler: Callable[[], HttpResponseBase]) -> HttpResponseBase:
            key = route.key(scope(request), request.META.get("HTTP_IDEMPOTENCY_KEY"))
            identity = fingerprint(request, route.max_request_bytes)
            database = Django(connections[using])
            with transaction.atomic(using, savepoint=not database.connection.settings_dict["ATOMIC_REQUESTS"]):
                if replay := route.reserve(database, key, identity):
                    return _django_response(replay)
                response = handler()
                complete = _render(route, request, response)
                commit = route.is_final(complete.status) and (
                    aborted(complete) if transaction.get_rollback(using) else store(database, key, complete)
                )
                transaction.set_rollback(not commit, using)
                return response

        @wraps(view)
        def wrapper(*args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
            request: Any = args[0] if hasattr(args[0], "META") else args[1]
            if not route.applies(request.method, request.META.get("HTTP_IDEMPOTENCY_KEY")):
                return view(*args, **kwargs)
            return protected(request, lambda: view(*args, **kwargs))

        return wrapper

    return decorate


def map_errors(view: Callable[P, HttpResponseBase]) -> Callable[P, HttpResponseBase]:
    """Turns this package's errors and temporary database failures into problem+json responses."""

    @wraps(view)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        try:
            return view(*args, **kwargs)
        except Exception as error:
            response = http.problem(error)
            if response is None:
                raise
            # ATOMIC_REQUESTS would commit, because it no longer sees the exception.
            for connection in connections.all(initialized_only=True):
                if connection.settings_dict["ATOMIC_REQUESTS"] and _in_request_transaction(connection):
                    connection.set_rollback(True)
            return _django_response(response)

    return wrapper


def request_key(request: HttpRequest) -> str:
    """Returns the request's Idempotency-Key, or raises `InvalidKeyError`."""
    return http.parse_key(request.META.get("HTTP_IDEMPOTENCY_KEY"))


def fingerprint(request: HttpRequest, max_request_bytes: int = MAX_REQUEST_BYTES) -> dict[str, str]:
    """Returns the request's fingerprint. Call it before reading `request.data` or the request stream."""
    content_type = request.META.get("CONTENT_TYPE")
    check_request_size(int(request.META.get("CONTENT_LENGTH") or 0), max_request_bytes)
    try:
        if media_type(content_type) == MULTIPART:
            body = http.multipart_digest(_parts(request))
        else:
            check_request_size(len(request.body), max_request_bytes)
            body = http.body_digest(content_type, request.body)
    except RequestDataTooBig as error:
        raise RequestTooLargeError("the request body is too large") from error
    except RawPostDataException as error:
        raise ConfigurationError("the request stream was already read; access request.body before that") from error
    query = request.META.get("QUERY_STRING", "").encode()
    return http.fingerprint(request.method or "", request.path, query, body)


def migration(*, schema: str = DEFAULT_SCHEMA) -> migrations.RunPython:
    """Returns a migration operation that installs or updates the SQL edition. Reversing it keeps the keys."""
    return migrations.RunPython(lambda _, editor: install(editor.connection, schema=schema), migrations.RunPython.noop)


def _in_request_transaction(connection: Any) -> bool:
    return any(not getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)


def _parts(request: Any) -> Iterator[http.Part]:
    if request.method == "POST" or hasattr(request, "parser_context"):
        fields, files = request.POST, request.FILES
    else:  # Django itself parses only POST.
        fields, files = request.parse_file_upload(request.META, BytesIO(request.body))
    for name, values in fields.lists():
        yield from (http.Part(name, [value.encode()]) for value in values)
    for name, uploads in files.lists():
        for upload in uploads:
            yield http.Part(name, upload.chunks(), upload.name, upload.content_type)
            upload.seek(0)


def _render(route: Route, request: Any, response: Any) -> http.Response:
    if hasattr(request, "parser_context"):  # REST framework assigns the renderer only after the view returns.
        context = request.parser_context
        context["view"].finalize_response(request, response, *context["args"], **context["kwargs"])
    if hasattr(response, "render"):
        response.render()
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


def _django_response(source: http.Response) -> HttpResponse:
    response = HttpResponse(source.body, status=source.status)
    del response["Content-Type"]
    for name, value in source.headers:
        response[name] = f"{response[name]}, {value}" if name in response else value
    return response
