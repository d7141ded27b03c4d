"""Generates the ways in which a handler can end, and compares each with the same application without the adapter."""

import asyncio
import itertools
import random
import uuid
from contextlib import contextmanager, suppress
from typing import Annotated, Any, NamedTuple

import fastapi
import flask
import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask
import pytest
from attempt_support import MIDDLEWARE, route, until
from body_support import Socket
from comparison import LONG, add, engine, rows
from django.conf import settings
from django.core.exceptions import PermissionDenied
from django.core.handlers.wsgi import WSGIHandler
from django.db import connection
from django.http import HttpResponse, StreamingHttpResponse
from django_support import Entry
from fastapi.responses import StreamingResponse
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from starlette.background import BackgroundTask

SAMPLE = 25
BUSY = "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND state LIKE 'idle in%'"


class Ending(NamedTuple):
    action: str
    status: int
    error_handler: str
    """What the application's error handler does: it responds with a status, raises, or does not exist."""
    catches: type
    """The class for which the error handler is registered."""
    style: str
    """The variant is an asynchronous handler in FastAPI, and elsewhere a decorator that calls the handler twice."""
    middleware: str


ACTIONS = (
    *("returns", "returns nothing", "returns a wrong type", "raises", "raises 403"),
    *("streams", "streams nothing", "stream fails at once", "stream fails later", "cleanup fails"),
)
ERROR_HANDLERS = "none", "400", "500", "303", "raises"
MIDDLEWARES = "none", "passes", "replaces the response", "raises"


class Failure(Exception):
    pass


def fail(*_):
    raise Failure


class Resources:
    """Stands for locks that handlers, dependencies and streams release in a `finally` block."""

    def __init__(self):
        self.held, self.on_acquire = [], lambda _name: None

    @contextmanager
    def hold(self, name):
        self.held.append(name)
        try:
            self.on_acquire(name)
            yield
        finally:
            self.held.remove(name)


resources = Resources()


def chunks(action):
    with resources.hold("stream"):
        if action == "stream fails at once":
            fail()
        if action != "streams nothing":
            yield b"a"
            yield fail() if action == "stream fails later" else b"b"


def result_of(ending, response, stream, forbidden):
    """`response` and `stream` take the content and the status."""
    if ending.action in ("raises", "raises 403"):
        raise Failure if ending.action == "raises" else forbidden
    if ending.action.startswith("stream"):
        return stream(chunks(ending.action), ending.status)
    results = {"returns nothing": None, "returns a wrong type": object()}
    return results[ending.action] if ending.action in results else response(b"done", ending.status)


def handled(ending, response):
    return fail() if ending.error_handler == "raises" else response(b"handled", int(ending.error_handler))


def after_route(ending, original, response):
    if ending.middleware == "raises":
        raise RuntimeError("the middleware failed")
    return response(b"replaced", original.status_code) if ending.middleware == "replaces the response" else original


def retrying(view):
    """The first call fails before it writes."""

    def wrapper(*arguments):
        with suppress(Failure):
            view(*arguments, step=fail)
        return view(*arguments)

    return wrapper


def wsgi_environ(key):
    environ = {"REQUEST_METHOD": "POST", "PATH_INFO": "/", "SERVER_NAME": "testserver", "SERVER_PORT": "80"}
    return environ | {"wsgi.input": Socket(b""), "wsgi.url_scheme": "http", "HTTP_IDEMPOTENCY_KEY": key}


def asgi_scope(key):
    headers = [(b"host", b"testserver"), (b"idempotency-key", key.encode())]
    return {"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": headers}


def call_wsgi(app, key):
    """Returns the status and the body, or None instead of a body that is broken."""
    statuses, body = [500], None
    with suppress(Exception):  # A server logs it.
        response = app(wsgi_environ(key), lambda status, *_: statuses.append(int(status[:3])))
        try:
            body = b"".join(response)
        finally:
            response.close()
    return statuses[-1], body


def flask_app(ending, options, _monkeypatch):
    @resources.hold("handler")
    def view(step=int):
        step()
        add(session)
        session.commit()
        response = result_of(ending, flask.Response, flask.Response, forbidden)
        if ending.action == "cleanup fails":
            response.call_on_close(fail)
        return response

    app, session = flask.Flask(__name__), scoped_session(sessionmaker(engine))
    forbidden = app.aborter.mapping[403]()
    app.teardown_appcontext(lambda _: session.remove())
    if options:
        idempotent = pg_idempotency.flask.Idempotency(session=session, **options)
        view = idempotent()(view)
        idempotent.init_app(app)
    app.post("/")(retrying(view) if ending.style == "variant" else view)
    if ending.error_handler != "none":
        app.register_error_handler(ending.catches, lambda _: handled(ending, flask.Response))
    if ending.middleware != "none":
        app.after_request(lambda response: after_route(ending, response, flask.Response))
    return app


def django_response(content, status, kind=HttpResponse):
    return kind(content, status=status)


class DjangoMiddleware:
    ending = None

    def __init__(self, get_response):
        self.get_response = get_response

    def __call__(self, request):
        return after_route(self.ending, self.get_response(request), django_response)

    def process_exception(self, _request, error):
        if isinstance(error, self.ending.catches) and self.ending.error_handler != "none":
            return handled(self.ending, django_response)
        return None


def django_app(ending, options, monkeypatch):
    @resources.hold("handler")
    def view(_request, step=int):
        step()
        Entry.objects.create(item="a")
        response = result_of(
            ending, django_response, lambda *each: django_response(*each, StreamingHttpResponse), PermissionDenied()
        )
        if ending.action == "cleanup fails":
            response._resource_closers.append(fail)
        return response

    if options:
        view = pg_idempotency.django.idempotent(**options | {"scope": lambda _: options["scope"]()})(view)
    monkeypatch.setattr(DjangoMiddleware, "ending", ending)
    monkeypatch.setattr(settings, "MIDDLEWARE", [MIDDLEWARE] * bool(options) + [f"{__name__}.DjangoMiddleware"])
    route(retrying(view) if ending.style == "variant" else view)
    return WSGIHandler()


def fastapi_app(ending, options, _monkeypatch):
    def get_session():
        with resources.hold("dependency"), Session(engine) as session:
            yield session

    def write(session):
        add(session)
        session.commit()

    def end():
        response = result_of(ending, fastapi.Response, StreamingResponse, fastapi.HTTPException(403))
        if ending.action == "cleanup fails":
            response.background = BackgroundTask(fail)
        return response

    def blocking(session: Annotated[Any, fastapi.Depends(get_session)]):
        with resources.hold("handler"):
            write(session)
            return end()

    async def awaiting(session: Annotated[Any, fastapi.Depends(get_session)]):
        with resources.hold("handler"):
            await fastapi.concurrency.run_in_threadpool(write, session)
            return end()

    async def middleware(request, call_next):
        return after_route(ending, await call_next(request), fastapi.Response)

    app, router = fastapi.FastAPI(), fastapi.APIRouter()
    if options:
        idempotent = pg_idempotency.fastapi.Idempotency(session=get_session, **options)
        idempotent.init_app(app)
        router = fastapi.APIRouter(route_class=idempotent.route_class())
    router.post("/")(blocking if ending.style == "plain" else awaiting)
    app.include_router(router)
    if ending.error_handler != "none":
        app.add_exception_handler(ending.catches, lambda *_: handled(ending, fastapi.Response))
    if ending.middleware != "none":
        app.middleware("http")(middleware)
    app.add_middleware(lambda app: lambda scope, *channels: app(dict(scope), *channels))  # It copies the scope.
    return app


async def call_asgi(app, key):
    pending, sent = [{"type": "http.request"}], []

    async def receive():
        return pending.pop() if pending else await asyncio.Future()

    async def send(message):
        sent.append(message)

    async with asyncio.timeout(120):
        try:
            await app(asgi_scope(key), receive, send)
        except Exception:  # A server logs it, and responds with 500 if the application has not responded.
            if not sent:
                return 500, None
    assert [message["type"] for message in sent].count("http.response.start") == 1
    is_whole = len(sent) > 1 and not sent[-1].get("more_body")
    return sent[0]["status"], b"".join(message.get("body", b"") for message in sent) if is_whole else None


def endings():
    dimensions = ACTIONS, (201, 404, 500), ERROR_HANDLERS, (Failure, Exception), ("plain", "variant"), MIDDLEWARES
    every = [Ending(*each) for each in itertools.product(*dimensions)]
    # A handler that raises has no status.
    every = [each for each in every if each.status == 201 or not each.action.startswith(("raises", "returns "))]
    # An error handler that redirects can turn a rollback into a success, so these always run.
    redirected = [each for each in every if (each.error_handler, each.status, each.middleware) == ("303", 201, "none")]
    return every if LONG else redirected + random.Random(1).sample(every, SAMPLE)


def outcome(database, app, key):
    result = asyncio.run(call_asgi(app, key)) if isinstance(app, fastapi.FastAPI) else call_wsgi(app, key)
    assert not connection.atomic_blocks
    until(lambda: not engine.pool.checkedout() and not database.execute(BUSY).rowcount)
    return result, rows(database)


def check(database, monkeypatch, create, mode, ending):
    """Returns the rows that the protected route has committed."""
    database.execute("DELETE FROM entry")
    expected, expected_rows = outcome(database, create(ending, None, monkeypatch), "ignored")
    database.execute("DELETE FROM entry")
    app, key = create(ending, {"mode": mode, "scope": lambda: "ada"}, monkeypatch), uuid.uuid4().hex
    response, written = first = outcome(database, app, key)
    status, _ = response
    if (mode, ending.middleware, status) == ("transaction", "raises", 303):
        # The middleware fails after the route has committed or rolled back, and the error handler redirects either
        # way. The manual lists this limit. The rows must be those of the route's own response.
        own_rows = check(database, monkeypatch, create, mode, ending._replace(middleware="none"))
        assert (response, written) == (expected, own_rows), ending
        if not own_rows:
            return written
    # These errors reach a handler for all exceptions only after the request has rolled back or become unknown.
    is_unexpected = ending.action.startswith("returns ") or (create is fastapi_app and ending.action == "raises")
    if create is django_app and ending.action == "returns a wrong type":  # Without the adapter, the server fails.
        assert status >= 400, ending
    elif mode == "attempt":
        assert first == (expected, expected_rows), ending
    elif ending.action.startswith("stream fails"):  # The manual lists this exception.
        assert (status >= 400, written) == (True, []), ending
    elif is_unexpected and ending.catches is Exception and response != expected:
        assert (status >= 400, written) == (True, []), ending
    else:
        assert response == expected, ending
    if status < 400:
        assert written == ["a"], ending
        # The row is unique, so a second run would fail. A late failure can leave an attempt unknown.
        if " fails" not in ending.action and not (is_unexpected and mode == "attempt"):
            assert outcome(database, app, key) == first, ending
    return written


@pytest.mark.parametrize("mode", ["transaction", "attempt"])
@pytest.mark.parametrize("create", [flask_app, django_app, fastapi_app])
def test_endings(database, monkeypatch, create, mode):
    for ending in endings():
        check(database, monkeypatch, create, mode, ending)


def test_error_handler_of_django_cannot_turn_a_failed_commit_into_a_success(database, monkeypatch):
    def view(_request):
        Entry.objects.create(item="a")
        with connection.cursor() as cursor:
            cursor.execute("INSERT INTO over_quota VALUES (1)")
        return HttpResponse()

    database.execute("""
        DELETE FROM entry;
        CREATE TABLE over_quota (id integer);
        GRANT INSERT ON over_quota TO shop;
        CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog
            AS $$ BEGIN RAISE 'over quota'; END $$;
        CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON over_quota INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION reject()""")
    monkeypatch.setattr(DjangoMiddleware, "ending", Ending("returns", 200, "303", Exception, "plain", "none"))
    monkeypatch.setattr(settings, "MIDDLEWARE", [f"{__name__}.DjangoMiddleware"])
    route(pg_idempotency.django.idempotent(mode="transaction", scope=lambda _: "ada")(view))
    assert (call_wsgi(WSGIHandler(), uuid.uuid4().hex)[0], rows(database)) == (500, [])
