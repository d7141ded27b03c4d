"""Serves one handler, and optionally an error handler, with each adapter in transaction mode."""

import re
from uuid import uuid4

import django_support
import fastapi
import flask
import pytest
from comparison import engine, events
from django.conf import settings
from django.core.exceptions import PermissionDenied
from django.db import connection, transaction
from django.http import HttpResponse
from django.utils.deprecation import MiddlewareMixin
from ninja import NinjaAPI
from ninja.errors import HttpError
from pg_idempotency.django import idempotent
from pg_idempotency.flask import after_commit
from rest_framework import exceptions, views
from rules_support import flask_app, in_transaction, send_to
from sqlalchemy import NullPool, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from test_fastapi_comparison import S, application, closing, on_connection
from werkzeug.exceptions import Forbidden


class Writer:
    """What a handler can do in every framework. `forbidden` is the framework's own exception for 403."""

    def __init__(self, forbidden, session=None):
        self.forbidden, self.session = forbidden, session
        self.connection = session or connection

    def commit(self, sql, **values):
        """Returns the first value of the result, if there is one. The statement names a parameter as `:name`."""
        if self.session:
            result = self.session.execute(text(sql), values)
            value = result.scalar() if result.returns_rows else None
            self.session.commit()
            return value
        with connection.cursor() as cursor:
            cursor.execute(re.sub(r":(\w+)", r"%(\1)s", sql) if values else sql, values or None)
            return cursor.fetchone()[0] if cursor.description else None

    def copy(self, item):
        """Commits a row with COPY, which only the driver sees."""
        raw = self.session.connection().connection.driver_connection if self.session else connection
        with raw.cursor() as cursor, cursor.copy("COPY entry (item) FROM STDIN") as copy:
            copy.write_row([item])
        if self.session:
            self.session.commit()

    def notify(self, name):
        """Commits only a callback, which notes the name in `events`."""
        if self.session:
            after_commit(self.session, lambda: events.append(name))
            self.commit("SELECT 1")
        else:
            transaction.on_commit(lambda: events.append(name))

    def add(self, item):
        """Commits a row, and then notes its name in `events`."""
        if self.session:
            after_commit(self.session, lambda: events.append(item))
        self.commit(f"INSERT INTO entry (item) VALUES ('{item}')")
        if not self.session:
            transaction.on_commit(lambda: events.append(item))


class ErrorMiddleware(MiddlewareMixin):
    def process_exception(self, request, error):
        return request.on_error and request.on_error()


def django_view(handler, forbidden, on_error=None, **options):
    @idempotent(scope=lambda _: "ada", mode="transaction", **options)
    def view(request):
        request.on_error = on_error and (lambda: HttpResponse(status=on_error(Writer(None))))
        return HttpResponse(status=handler(Writer(forbidden)))

    return view


def with_django(handler, on_error, **options):
    return django_support.sender(django_view(handler, PermissionDenied(), on_error, **options))


def with_rest_framework(handler, on_error, **options):
    class View(views.APIView):
        post = staticmethod(django_view(handler, exceptions.PermissionDenied(), **options))

        def get_exception_handler(self):
            return (lambda *_: HttpResponse(status=on_error(Writer(None)))) if on_error else views.exception_handler

    return django_support.sender(View.as_view())


def with_ninja(handler, on_error, **options):
    api = NinjaAPI(urls_namespace=uuid4().hex, docs_url=None, openapi_url=None)
    api.post("")(django_view(handler, HttpError(403, "wrong code"), **options))
    for kind in (Exception, HttpError) if on_error else ():
        api.add_exception_handler(kind, lambda *_: HttpResponse(status=on_error(Writer(None))))

    return django_support.sender(api.urls[0][0].callback)


def with_flask(handler, on_error, **options):
    def handle(_):
        app.session.rollback()
        return flask.Response(status=on_error(Writer(None, app.session())))

    app = flask_app(lambda session: handler(Writer(Forbidden(), session)), **options)
    if on_error:
        app.register_error_handler(Exception, handle)
    return send_to(app)


def with_fastapi(get_session):
    """The error handler is a dependency, because FastAPI's exception handlers run after the session has closed."""

    async def run(session, function):
        def call(sync):
            return function(Writer(fastapi.HTTPException(403), sync))

        if isinstance(session, AsyncSession):
            return await session.run_sync(call)
        return await fastapi.concurrency.run_in_threadpool(call, session)

    def serve(handler, on_error, **options):
        async def endpoint(session: S):
            return fastapi.Response(status_code=await run(session, handler))

        async def scope(session: S):
            try:
                yield "ada"
            except Exception as error:
                if not on_error or getattr(error, "status_code", None) == 200:  # That is a replay.
                    raise
                status = await run(session, lambda writer: writer.session.rollback() or on_error(writer))
                raise fastapi.HTTPException(status) from None

        return send_to(application(endpoint, get_session, scope, **options))

    return serve


def asynchronous(driver):
    async def get_session():
        async with AsyncSession(create_async_engine(f"postgresql+{driver}://shop@", poolclass=NullPool)) as session:
            yield session

    return get_session


DJANGO = {"django": with_django, "rest_framework": with_rest_framework, "ninja": with_ninja}
SQLALCHEMY = {
    "flask": with_flask,
    "fastapi": with_fastapi(closing),
    "fastapi_on_connection": with_fastapi(on_connection),
    "fastapi_asyncpg": with_fastapi(asynchronous("asyncpg")),
    "fastapi_async_psycopg": with_fastapi(asynchronous("psycopg")),
}
ADAPTERS = DJANGO | SQLALCHEMY


def only(adapters):
    return pytest.mark.parametrize("adapter", adapters, indirect=True)


@pytest.fixture(params=ADAPTERS)
def adapter(request, database, monkeypatch):
    """Returns `serve(handler, on_error, **options)`. Both functions take a `Writer`, and return a status."""
    monkeypatch.setattr(settings, "MIDDLEWARE", [f"{__name__}.ErrorMiddleware"] * (request.param == "django"))
    database.execute("DELETE FROM entry")
    events.clear()
    yield lambda handler, on_error=None, **options: ADAPTERS[request.param](handler, on_error, **options)
    assert (engine.pool.checkedout(), in_transaction(database)) == (0, 0)
