"""Serves one handler in any framework, through the framework's test client."""

import json
import time
import uuid
from typing import Annotated, Any, NamedTuple

import fastapi
import flask
import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask
import pytest
from comparison import engine
from django.conf import settings
from django.http import HttpResponse, StreamingHttpResponse
from django.test import Client
from django.urls import clear_url_caches, path
from fastapi.responses import StreamingResponse
from fastapi.testclient import TestClient
from pg_idempotency._attempt import store
from pg_idempotency.errors import sqlstate
from sqlalchemy.orm import Session, scoped_session, sessionmaker

MIDDLEWARE = "pg_idempotency.django.IdempotencyMiddleware"
UNKNOWN = 409, "outcome_unknown"
IN_PROGRESS = 409, "in_progress"
urlpatterns = []


def until(condition):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.01)
    return result


class Received(NamedTuple):
    status: int
    headers: Any
    body: bytes

    @property
    def replayed(self):
        return self.headers.get("idempotent-replayed") == "true"

    @property
    def problem(self):
        return self.status, json.loads(self.body)["error"]["code"].removeprefix("idempotency_")


class Case:
    """A new customer. The handler returns the result of `respond(attempt)`: a status, headers and a body."""

    def __init__(self, database):
        self.database, self.scope, self.runs = database, uuid.uuid4().hex, []
        self.schema = "idempotency"
        self.respond = lambda _: (201, {}, uuid.uuid4().hex.encode())

    def handle(self, attempt):
        self.runs.append(attempt)
        return self.respond(attempt)

    def find(self, column="state"):
        query = f"SELECT {column} FROM {self.schema}.idempotency_record WHERE scope = %s"
        return (self.database.execute(query, [self.scope]).fetchone() or [None])[0]

    def notes(self):
        query = f"SELECT note FROM {self.schema}.idempotency_attempt_history WHERE scope = %s AND note IS NOT NULL"
        return [note for (note,) in self.database.execute(f"{query} ORDER BY happened_at", [self.scope])]

    def serve(self, framework, **options):
        """Returns `send(key, headers, query, body)`."""
        post = getattr(self, framework)(
            **{"mode": "attempt", "unused_transaction": "ignore", "schema": self.schema} | options
        )

        def send(key="k", headers=None, query="", body=b"{}"):
            fields = {"Accept-Encoding": "identity"} | ({"Idempotency-Key": key} if key else {}) | (headers or {})
            return post(f"/{query}", fields, body)

        return send

    def flask(self, engine=engine, key_in_query=False, prepare=None, **options):
        def view():
            status, headers, body = self.handle(pg_idempotency.flask.current_attempt())
            return flask.Response(body, status, headers)

        app, session = flask.Flask(__name__), scoped_session(sessionmaker(engine))
        app.teardown_appcontext(lambda _: session.remove())
        options |= {"key_from": lambda: flask.request.args.get("key")} if key_in_query else {}
        idempotent = pg_idempotency.flask.Idempotency(session=session, scope=lambda: self.scope, **options)
        app.post("/")(idempotent()(view))
        if prepare:
            prepare(app)
        idempotent.init_app(app)
        self.app, self.session = app, session

        def post(url, headers, body):
            response = app.test_client().post(url, headers=headers, data=body, buffered=True)
            return Received(response.status_code, response.headers, response.data)

        return post

    def fastapi(self, engine=engine, key_in_query=False, prepare=None, session=None, **options):
        def closing():
            with Session(engine) as current:
                yield current

        def view(request: fastapi.Request, _: Annotated[Any, fastapi.Depends(session or closing)]):
            status, headers, body = self.handle(pg_idempotency.fastapi.current_attempt(request))
            return (fastapi.Response if isinstance(body, bytes) else StreamingResponse)(body, status, headers)

        self.app = app = fastapi.FastAPI()
        options |= {"key_from": lambda key=None: key} if key_in_query else {}
        idempotent = pg_idempotency.fastapi.Idempotency(session=session or closing, scope=lambda: self.scope, **options)
        idempotent.init_app(app)
        if options.get("mode") == "attempt":
            app.post("/")(idempotent()(view))
        else:
            app.post("/", dependencies=[idempotent()])(view)
        if prepare:
            prepare(app)
        return lambda url, headers, body: post_to(TestClient(app, raise_server_exceptions=False), url, headers, body)

    def django(self, key_in_query=False, **options):
        def view(request):
            status, headers, body = self.handle(pg_idempotency.django.current_attempt(request))
            kind = HttpResponse if isinstance(body, bytes) else StreamingHttpResponse
            return kind(body, status=status, headers=headers)

        def post(url, headers, body):
            route(protected)
            response = Client(raise_request_exception=False).post(url, body, "text/plain", headers=headers)
            return Received(response.status_code, response.headers, response.getvalue())

        options |= {"key_from": lambda request: request.GET.get("key")} if key_in_query else {}
        protected = pg_idempotency.django.idempotent(scope=lambda _: self.scope, **options)(view)
        return post


def post_to(client, url, headers, body):
    with client.stream("POST", url, headers=headers, content=body) as response:
        return Received(response.status_code, response.headers, b"".join(response.iter_raw()))


def route(view):
    settings.ROOT_URLCONF, urlpatterns[:] = __name__, [path("", view)]
    clear_url_caches()


@pytest.fixture
def case(database, monkeypatch):
    monkeypatch.setattr(settings, "MIDDLEWARE", [MIDDLEWARE])
    return Case(database)


@pytest.fixture
def statements(monkeypatch):
    """The functions that the routes have called. Those in `failing` get a lost connection instead.

    `errors` has the SQLSTATEs that the server has raised, and therefore logged.
    """

    class Statements(list):
        failing = ()

    def observe(execute):
        async def observed(self, call):
            called.append(call.function)
            if call.function in called.failing:
                raise ConnectionResetError
            try:
                return await execute(self, call)
            except Exception as error:
                called.errors.append(sqlstate(error))
                raise

        return observed

    called = Statements()
    called.errors = []
    for kind in (store.BlockingStore, store.LoopStore):
        monkeypatch.setattr(kind, "_execute", observe(kind._execute))
    return called


@pytest.fixture(params=["flask", "fastapi", "django"])
def framework(request):
    return request.param
