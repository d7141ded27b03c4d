"""Idempotency-Key support for Django, Django REST framework and django-ninja views."""

import sys
from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial, wraps
from typing import Any, ParamSpec, TypeVar, Unpack, cast

from asgiref.sync import iscoroutinefunction
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections, migrations
from django.http import HttpResponseBase

from .. import http
from .._drivers import Django
from .._route import Options, Owner, Route
from .._sql import DEFAULT_SCHEMA
from .._sync import install, set_retention
from ..errors import ConfigurationError
from . import _ninja, _rest_framework
from ._exchange import CLIENT_ERRORS, Exchange, problem_response
from ._request import fingerprint, key_header, request_key

__all__ = ["InstallIdempotency", "fingerprint", "idempotent", "map_errors", "migration", "request_key"]

P = ParamSpec("P")
View = TypeVar("View", bound=Callable[..., Any])


def idempotent(
    *, scope: Callable[[Any], Owner], using: str = DEFAULT_DB_ALIAS, **options: Unpack[Options]
) -> Callable[[View], View]:
    """Runs a view function or method once per Idempotency-Key, in a transaction on the database `using`.

    `scope(request)` returns the authenticated owner of the key, or `UNPROTECTED`. Place the decorator below
    `@api_view` or `@api.post`, and below any decorator that checks permissions.
    """
    route = Route(**options)

    def prepare(request: Any) -> Exchange | None:
        header, connection = key_header(request), connections[using]
        # A decorated method may call another, as with super().
        started = vars(getattr(request, "_request", request)).setdefault("_idempotency", {})
        if not route.applies(request.method, header) or (using in started and started[using].is_open):
            return None
        key = route.key(scope(request), header)
        if not key or not route.supports(Django(connection), getattr(settings, "IDEMPOTENCY_REQUIRE_POSTGRESQL", True)):
            return None
        exchange = started[using] = Exchange(route, key, request, using)
        return exchange

    def decorate(view: View) -> View:
        if iscoroutinefunction(view):
            raise ConfigurationError("@idempotent requires a synchronous view, as Django's transactions do")
        is_outer = hasattr(view, "cls") or hasattr(view, "_ninja_operation")
        if isinstance(view, type) or is_outer or getattr(view, "__name__", "") == "dispatch":
            raise ConfigurationError(
                "place @idempotent below @api_view or @api.post, or on a method such as post() or create()"
            )

        @wraps(view)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            request, handler = args[0] if hasattr(args[0], "META") else args[1], partial(view, *args, **kwargs)
            api_view = partial(_rest_framework.dispatching_view, request)
            try:
                exchange = prepare(request)
            except Exception as error:
                if not (problem := http.problem(error)):
                    raise
                return _rest_framework.replace(api_view(), problem_response(problem))
            if not exchange:
                return handler()
            if instance := api_view():
                return _rest_framework.run(exchange, instance, handler)
            return _ninja.run(exchange, handler) if _ninja.is_running(request) else _run(exchange, handler)

        # method_decorator passes a new partial for every request.
        if "ninja" in sys.modules and not isinstance(view, partial):
            _ninja.prepare(wrapper, route)
        return cast(View, wrapper)

    return decorate


def map_errors(view: Callable[P, HttpResponseBase]) -> Callable[P, HttpResponseBase]:
    """Turns this package's errors and temporary database failures into problem+json responses."""

    @wraps(view)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> HttpResponseBase:
        try:
            return view(*args, **kwargs)
        except Exception as error:
            if not (problem := http.problem(error)):
                raise
            return problem_response(problem)

    return wrapper


class InstallIdempotency(migrations.RunPython):
    """The operation that `migration` returns. Squashed migrations refer to it by this name."""

    def __init__(self, schema: str = DEFAULT_SCHEMA, retention: Mapping[str, timedelta | None] | None = None) -> None:
        super().__init__(self._apply, migrations.RunPython.noop)
        self.schema, self.retention = schema, dict(retention or {})

    def _apply(self, _apps: object, editor: Any) -> None:
        install(editor.connection, schema=self.schema)
        for operation, duration in self.retention.items():
            set_retention(editor.connection, operation, duration, schema=self.schema)

    def deconstruct(self) -> tuple[str, list[Any], dict[str, Any]]:
        return type(self).__name__, [], {"schema": self.schema, "retention": self.retention}

    def describe(self) -> str:
        return f"Install or update the SQL edition of idempotency in schema {self.schema}"


def migration(
    *, schema: str = DEFAULT_SCHEMA, retention: Mapping[str, timedelta | None] | None = None
) -> migrations.RunPython:
    """Returns a migration operation that installs or updates the SQL edition.

    `retention` maps operations, such as "http:v1", to a duration as in `set_retention`.
    As with `install`, a schema that contains the extension or a newer edition stays as it is, apart from `retention`.
    The migration does nothing on other databases. Reversing it keeps the keys and the retentions.
    """
    return InstallIdempotency(schema, retention)


def _run(exchange: Exchange, handler: Callable[[], Any]) -> Any:
    """Runs a view whose result is its complete response."""
    request = exchange.request
    try:
        try:
            response = exchange.run(handler)
        except CLIENT_ERRORS as error:
            response = exchange.client_error(error)
        context = getattr(request, "parser_context", {})
        if exchange.is_open and "view" in context:  # A custom dispatch() assigns the renderer too late.
            response = context["view"].finalize_response(request, response, *context["args"], **context["kwargs"])
        return exchange.finish(response)
    finally:
        exchange.close()
