"""Applications in which one adapter protects a FastAPI router or a Flask blueprint."""

import uuid
from functools import wraps
from typing import Annotated, Any, NamedTuple

import flask
import pg_idempotency.fastapi
import pg_idempotency.flask
import pytest
from comparison import add, engine, new_key
from fastapi import APIRouter, Depends, FastAPI, HTTPException
from fastapi.testclient import TestClient
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from test_fastapi_comparison import closing

MODES = ["transaction", "attempt"]
WRITES = ["POST", "PUT", "PATCH", "DELETE"]
CONFIGURATION_ERROR = 500, "configuration"
NESTED = "runs inside another adapter"
modes = pytest.mark.parametrize("mode", MODES)


class Statuses(NamedTuple):
    """The statuses of a request and of its retry, and whether the retry was a replay."""

    first: int
    retry: int
    replayed: bool


def not_replayed(status):
    return Statuses(first=status, retry=status, replayed=False)


REPLAYED = Statuses(first=200, retry=200, replayed=True)
RAN_TWICE = not_replayed(200)
KEY_MISSING = not_replayed(400)
FORBIDDEN = not_replayed(403)


class Shop:
    """Each route writes a row. The route "/free" is exempt. `revoked` names the check that rejects the caller."""

    def __init__(self, database):
        database.execute("DELETE FROM entry")
        self.database, self.owner, self.scopes, self.runs, self.revoked = database, uuid.uuid4().hex, 0, 0, None

    def scope(self):
        self.scopes += 1
        return self.owner

    def work(self, session):
        self.runs += 1
        add(session, item := uuid.uuid4().hex)
        session.commit()
        return item

    def checking(self, name):
        def check():
            if self.revoked == name:
                self.reject(403)

        return check

    def guarded(self, view):
        @wraps(view)
        def wrapper(*args, **kwargs):
            self.checking("decorator")()
            return view(*args, **kwargs)

        return wrapper

    def twice(self, method="POST", path="/", headers=None):
        headers = new_key() if headers is None else headers
        first, second = (self.send(method, path, headers) for _ in range(2))
        replayed = "Idempotent-Replayed" in second.headers
        assert not replayed or second.status_code == 410 or first.text == second.text
        return Statuses(first.status_code, second.status_code, replayed)

    def operations(self):
        query = "SELECT operation FROM idempotency.idempotency_record WHERE scope = %s"
        return [operation for (operation,) in self.database.execute(query, [self.owner])]


class FlaskShop(Shop):
    reject, checks = staticmethod(flask.abort), ["application", "router"]

    def serve(self, outer, inner=None, *, inner_scope=None):
        app, blueprint, session = self.create()

        def view():
            return self.work(session)

        if inner is not None:
            own = pg_idempotency.flask.Idempotency(session=session, scope=inner_scope or self.scope)
            view = own(**inner)(view)
        self.enclose(app, blueprint, **{"exempt": lambda request: request.path == "/free"} | outer)
        for path in "/", "/free":
            blueprint.route(path, endpoint=path, methods=["GET", *WRITES])(self.guarded(view))
        app.before_request(self.checking("application"))
        blueprint.before_request(self.checking("router"))
        app.register_blueprint(blueprint)
        self.idempotent.init_app(app)

    def create(self):
        self.app, session = flask.Flask(__name__), scoped_session(sessionmaker(engine))
        self.app.teardown_appcontext(lambda _: session.remove())
        self.idempotent = pg_idempotency.flask.Idempotency(session=session, scope=self.scope)
        return self.app, flask.Blueprint("shop", __name__), session

    def enclose(self, app, blueprint, **options):
        self.idempotent.protect(blueprint, **options)

    def send(self, method, path, headers):
        return self.app.test_client().open(path, method=method, headers=headers, buffered=True)


class WholeFlaskShop(FlaskShop):
    def enclose(self, app, blueprint, **options):
        self.idempotent.protect(app, **options)


class FastApiShop(Shop):
    checks = ["application", "include", "router", "route", "parameter"]

    def reject(self, status):
        raise HTTPException(status)

    def create(self, session=closing):
        self.app = FastAPI(dependencies=[Depends(self.checking("application"))])
        self.idempotent = pg_idempotency.fastapi.Idempotency(session=session, scope=self.scope)
        self.idempotent.init_app(self.app)
        return self.app, self.idempotent

    def serve(self, outer, inner=None, *, inner_scope=None):
        app, _ = self.create()

        def view(session: Annotated[Session, Depends(closing)], _: Annotated[Any, Depends(self.checking("parameter"))]):
            return self.work(session)

        listed = [Depends(self.checking("route"))]
        if inner is not None:
            own = pg_idempotency.fastapi.Idempotency(session=closing, scope=inner_scope or self.scope)(**inner)
            view, listed = (own(view), listed) if inner["mode"] == "attempt" else (view, [*listed, own])
        router = self.router(outer)
        for path, methods in ("/", ["GET"]), ("/", WRITES), ("/free", WRITES):
            router.add_api_route(path, self.guarded(view), methods=methods, dependencies=listed)
        app.include_router(router, prefix="/api", dependencies=[Depends(self.checking("include"))])

    def router(self, outer):
        route_class = self.idempotent.route_class(**{"exempt": lambda route: route.path == "/free"} | outer)
        return APIRouter(route_class=route_class, dependencies=[Depends(self.checking("router"))])

    def send(self, method, path, headers):
        return TestClient(self.app, raise_server_exceptions=False).request(method, f"/api{path}", headers=headers)


class DependencyShop(FastApiShop):
    def router(self, outer):
        return APIRouter(dependencies=[self.idempotent(**outer)])
