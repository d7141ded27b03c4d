"""One adapter for a FastAPI router or a Flask blueprint, and the adapters of the routes inside it."""

import re
import uuid
from dataclasses import dataclass
from functools import wraps
from typing import Annotated, Any

import flask
import pg_idempotency.fastapi
import pg_idempotency.flask
import pytest
from comparison import add, engine, new_key, reason, rows
from fastapi import APIRouter, Depends, FastAPI, HTTPException, WebSocket
from fastapi.requests import HTTPConnection
from fastapi.responses import Response
from fastapi.routing import APIRoute
from fastapi.testclient import TestClient
from flask.views import MethodView
from pg_idempotency import UNPROTECTED, ConfigurationError
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from test_fastapi_comparison import closing, committing, in_block

MODES = ["transaction", "attempt"]
WRITES = ["POST", "PUT", "PATCH", "DELETE"]
CONFLICT = 500, "configuration"
NESTED = "runs inside another adapter"
UNCOVERED = "ignore idempotency keys"
modes = pytest.mark.parametrize("mode", MODES)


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
        """Returns the status of a request and of its retry, and whether that was a replay."""
        headers = new_key() if headers is None else headers
        first, second = (self.send(method, path, headers) for _ in range(2))
        replayed = "Idempotent-Replayed" in second.headers
        assert not replayed or second.status_code == 410 or first.text == second.text
        return first.status_code, second.status_code, replayed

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


@pytest.fixture(params=[FlaskShop, WholeFlaskShop, FastApiShop])
def shop(request, database):
    return request.param(database)


@modes
def test_writes_replay_and_other_requests_are_left_alone(shop, mode, logged):
    shop.serve({"mode": mode, "required": True})
    for headers in {}, new_key():
        assert shop.twice("GET", "/", headers) == shop.twice("POST", "/free", headers) == (200, 200, False)
        assert shop.twice("POST", "/missing", headers) == (404, 404, False)
        assert shop.twice("TRACE", "/", headers) == (405, 405, False)
    assert (shop.scopes, shop.runs, shop.operations()) == (0, 8, [])
    assert [shop.twice(method) for method in WRITES] == [(200, 200, True)] * 4
    assert (shop.twice(headers={}), len(rows(shop.database)), logged("")) == ((400, 400, False), 12, [])


@modes
def test_replay_to_a_caller_whose_access_was_revoked(shop, mode):
    shop.serve({"mode": mode})
    assert shop.send("POST", "/", key := new_key()).status_code == 200
    for check in shop.checks:
        shop.revoked = check
        assert shop.twice(headers=key) == (403, 403, False), check
    shop.revoked = "decorator"
    assert (shop.twice(headers=key), shop.twice()[0], shop.runs) == ((200, 200, True), 403, 1)


@modes
@pytest.mark.parametrize("inner", MODES)
def test_exempt_route_has_its_own_adapter(shop, mode, inner, logged):
    shop.serve({"mode": mode}, {"mode": inner, "operation": "mail:v1", "store_body": False})
    assert shop.twice(path="/free")[:2] == (200, 410)
    assert (shop.runs, shop.operations(), logged(NESTED)) == (1, ["mail:v1"], [])


OUTER = [(kind, mode) for kind in (FlaskShop, FastApiShop) for mode in MODES] + [(DependencyShop, "transaction")]
outer_adapters = pytest.mark.parametrize(("kind", "mode"), OUTER)
ESSENTIAL = {"operation": "mail:v1", "store_body": False, "fingerprint_secret": "hidden", "required": True}


@outer_adapters
@pytest.mark.parametrize("name", ["mode", *ESSENTIAL])
def test_essential_difference_fails_and_frees_the_key(database, kind, mode, name, logged):
    shop, key, other = kind(database), new_key(), ESSENTIAL | {"mode": MODES[mode == "transaction"]}
    shop.serve({"mode": mode}, {"mode": mode, name: other[name]} | ({"key_header": "X"} if name == "required" else {}))
    assert [reason(shop.send("POST", "/", key)) for _ in range(2)] == [CONFLICT] * 2
    assert shop.runs == 0 and logged(f"would ignore its {name};") and not logged("hidden")
    shop.serve({"mode": mode})
    assert (shop.twice(headers=key), shop.runs) == ((200, 200, True), 1)


@outer_adapters
def test_inner_adapter_adds_required(database, kind, mode, logged):
    (shop := kind(database)).serve({"mode": mode}, {"mode": mode, "required": True})
    assert (shop.twice(), shop.twice(headers={})) == ((200, 200, True), (400, 400, False))
    assert (shop.runs, logged(NESTED)) == (1, [])


@outer_adapters
@pytest.mark.parametrize("inner", [{}, {"max_response_bytes": 1}], ids=["same", "other"])
def test_outer_options_apply(database, kind, mode, inner, logged):
    shop, outcomes = kind(database), []
    own = {"mode": mode, "on_outcome": lambda _: outcomes.append("inner")} | inner
    shop.serve({"mode": mode, "on_outcome": lambda it: outcomes.append(it.outcome)}, own, inner_scope=lambda: "inner")
    assert (shop.twice(), len(rows(database)), shop.operations()) == ((200, 200, True), 1, ["http:v1"])
    assert (outcomes, len(logged(NESTED))) == (["executed", "replayed"], len(inner))


@outer_adapters
@pytest.mark.parametrize("inner", MODES)
@pytest.mark.parametrize("cause", ["header", "scope"])
def test_inner_adapter_is_alone_if_the_outer_finds_no_key(database, kind, mode, inner, cause, logged):
    shop = kind(database)
    outer = {"mode": mode, "key_header": "Other-Key" if cause == "header" else "Idempotency-Key"}
    if cause == "scope":
        shop.scope = lambda: UNPROTECTED
    shop.serve(outer, {"mode": inner, "operation": "mail:v1"}, inner_scope=lambda: shop.owner)
    assert (shop.twice("GET"), logged(NESTED)) == ((200, 200, False), [])
    assert (shop.twice(), shop.runs, shop.operations(), len(logged(NESTED))) == ((200, 200, True), 3, ["mail:v1"], 1)


@pytest.mark.parametrize("kind", [FlaskShop, FastApiShop])
def test_inner_adapter_with_another_session_fails(database, kind):
    shop = kind(database)
    if kind is FlaskShop:
        app, other = shop.create()[0], scoped_session(sessionmaker(engine))
        shop.idempotent.protect(app, mode="transaction")
        inner = pg_idempotency.flask.Idempotency(session=other, scope=shop.scope)(mode="transaction")
        app.post("/")(inner(lambda: shop.work(other)))
    else:
        app, idempotent = shop.create()
        app.router.route_class = idempotent.route_class(mode="transaction")
        inner = pg_idempotency.fastapi.Idempotency(session=committing, scope=shop.scope)(mode="transaction")

        @app.post("/api/", dependencies=[inner])
        def view(session: Annotated[Session, Depends(committing)]):
            return shop.work(session)

    assert (reason(shop.send("POST", "/", new_key())), shop.runs, shop.operations()) == (CONFLICT, 0, [])


@pytest.mark.parametrize(("kind", "mode"), [*((FlaskShop, mode) for mode in MODES), (FastApiShop, "transaction")])
def test_inner_exemption_fails_and_frees_the_key(database, kind, mode, logged):
    shop, key = kind(database), new_key()
    if kind is FlaskShop:
        shop.serve({"mode": mode})
        shop.idempotent.protect(shop.app, mode=mode)
    else:
        app, idempotent = shop.create()
        (router := shop.router({"mode": mode})).post("/free")(lambda: "secret")
        app.include_router(router, prefix="/api", dependencies=[idempotent(mode=mode)])
    assert [reason(shop.send("POST", "/free", key)) for _ in range(2)] == [CONFLICT] * 2
    assert shop.runs == 0 and logged("that the route exempts;")
    assert shop.twice(path="/free", headers={}) == (200, 200, False)
    shop.serve({"mode": mode}, {"mode": mode})
    assert shop.twice(path="/free", headers=key) == (200, 200, True)


def test_dependency_of_the_same_router_is_the_exempt_routes_own_adapter(database):
    app, idempotent = (shop := FastApiShop(database)).create()
    route_class = idempotent.route_class(mode="attempt", exempt=lambda _: True)
    router = APIRouter(route_class=route_class, dependencies=[idempotent(mode="transaction")])
    router.post("/")(lambda: None)
    app.include_router(router, prefix="/api")
    assert shop.twice() == (200, 200, True)


@pytest.mark.parametrize("kind", [FlaskShop, FastApiShop])
@pytest.mark.parametrize("has_key", [False, True])
def test_frozen_exception_reaches_its_handler(database, kind, has_key):
    @dataclass(frozen=True)
    class Declined(Exception):
        pass

    def view():
        raise Declined

    app = (shop := kind(database)).create()[0]
    if kind is FlaskShop:
        shop.idempotent.init_app(app)
        shop.idempotent.protect(app, mode="attempt")
        app.register_error_handler(Declined, lambda _: ("", 402))
        app.post("/")(view)
    else:  # FastAPI itself changes an exception that passes a dependency with yield, or a span of its tracing.
        app = shop.app = FastAPI(telemetry={"tracing": False})
        idempotent = pg_idempotency.fastapi.Idempotency(scope=shop.scope, attempt_pool=engine)
        idempotent.init_app(app)
        app.router.route_class = idempotent.route_class(mode="attempt")
        app.add_exception_handler(Declined, lambda *_: Response(status_code=402))
        app.post("/api/")(view)
    assert shop.send("POST", "/", new_key() if has_key else {}).status_code == 402


@pytest.mark.parametrize("path", ["/exempt", "/decorated"])
def test_flask_sub_request_does_not_free_the_attempt(database, path):
    app, _, session = (shop := FlaskShop(database)).create()
    shop.idempotent.init_app(app)
    shop.idempotent.protect(app, mode="attempt", exempt=lambda request: request.path == "/exempt")
    app.post("/exempt", endpoint="exempt")(lambda: "")
    app.post("/decorated", endpoint="decorated")(shop.idempotent(mode="attempt", store_body=False)(lambda: ""))

    @app.post("/")
    def batch():
        shop.work(session)
        with app.request_context(dict(flask.request.environ, PATH_INFO=path)):
            return [app.full_dispatch_request().status_code]

    shop.twice()
    assert shop.runs == 1


def test_flask_protects_current_app_after_a_blueprint(database):
    app, blueprint, session = (shop := FlaskShop(database)).create()
    shop.idempotent.protect(blueprint, mode="transaction")
    app.register_blueprint(blueprint)
    with app.app_context():
        shop.idempotent.protect(flask.current_app, mode="transaction")
    app.post("/")(lambda: shop.work(session))
    assert shop.twice() == (200, 200, True)


@pytest.mark.parametrize("exempt", [{"/login"}, lambda: True, WebSocket.accept])
def test_exempt_must_be_a_synchronous_function_of_one_argument(database, exempt):
    app, *_ = (shop := FlaskShop(database)).create()
    with pytest.raises(ConfigurationError, match="exempt must be .* the request"):
        shop.idempotent.protect(app, mode="attempt", exempt=exempt)
    with pytest.raises(ConfigurationError, match="exempt must be .* the route"):
        FastApiShop(database).create()[1].route_class(mode="attempt", exempt=exempt)


@modes
def test_truthy_result_of_exempt_fails_a_request_with_a_key(shop, mode, logged):
    shop.serve({"mode": mode, "exempt": lambda subject: re.match("/free", subject.path)})
    assert (reason(shop.send("POST", "/free", new_key())), shop.runs, shop.operations()) == (CONFLICT, 0, [])
    assert logged("exempt returned a value of type Match")
    assert (shop.twice(path="/free", headers={}), shop.twice()) == ((200, 200, False), (200, 200, True))


def test_flask_blueprint_covers_its_children_and_no_other_view(database):
    app, parent, session = (shop := FlaskShop(database)).create()
    shop.idempotent.protect(parent, mode="transaction")
    child = flask.Blueprint("child", __name__)
    child.post("/child")(lambda: shop.work(session))
    app.post("/other")(lambda: shop.work(session))
    parent.register_blueprint(child)
    app.register_blueprint(parent)
    app.register_blueprint(parent, name="again", url_prefix="/again")
    assert [shop.twice(path=path)[2] for path in ("/child", "/again/child", "/other")] == [True, True, False]


@pytest.mark.parametrize("place", ["blueprint", "method", "called function"])
def test_flask_frees_an_attempt_only_before_the_handler(case, place):
    app, blueprint, session = (shop := FlaskShop(case.database)).create()
    shop.idempotent.init_app(app)
    shop.owner, inner = case.scope, shop.idempotent(mode="transaction")

    class Orders(MethodView):
        def post(self):
            return shop.work(session) + inner(lambda: "")()

    if place == "method":
        Orders.post = inner(Orders.post)
    elif place == "blueprint":
        shop.idempotent.protect(blueprint, mode="transaction")
    blueprint.add_url_rule("/", view_func=Orders.as_view("orders"))
    app.register_blueprint(blueprint)
    shop.idempotent.protect(app, mode="attempt")
    assert (shop.twice()[:2], shop.runs) == (((500, 409), 1) if place == "called function" else ((500, 500), 0))


@pytest.mark.parametrize("dependency", [committing, in_block])
@pytest.mark.parametrize("status", [200, 400])
def test_route_class_with_a_dependency_that_commits(database, dependency, status):
    app, idempotent = (shop := FastApiShop(database)).create(dependency)
    app.router.route_class = idempotent.route_class(mode="transaction")

    @app.post("/api/")
    def view(session: Annotated[Session, Depends(dependency)]):
        add(session)
        return "done" if status == 200 else shop.reject(status)

    assert (shop.twice(), rows(database)) == ((status, status, status == 200), ["a"] * (status == 200))


@modes
def test_route_class_keeps_the_route_as_it_was_described(database, mode):
    class Named(APIRoute):
        def __init__(self, *args, **options):
            super().__init__(*args, **options | {"summary": "Custom"})

    class Order:
        async def __call__(self, number: int) -> list[int]:
            return [number]

    def describe(route_class):
        app, router = shop.create()[0], APIRouter(route_class=route_class)
        router.post("/")(Order())
        router.post("/login", name="login")(Order())
        app.include_router(router, prefix="/api")
        return app.openapi()["paths"]

    shop = FastApiShop(database)
    options = {"mode": mode, "unused_transaction": "ignore", "exempt": lambda route: route.name == "login"}
    plain, both = describe(Named), type("Both", (shop.idempotent.route_class(**options), Named), {})
    protected = describe(both)
    operation = protected["/api/"]["post"]
    assert operation["parameters"].pop()["name"] == "idempotency-key" and "409" in operation["responses"]
    operation["responses"] = plain["/api/"]["post"]["responses"] | {"200": operation["responses"]["200"]}
    assert (protected, shop.twice(path="/?number=1")) == (plain, (200, 200, True))


@pytest.mark.parametrize("place", ["application", "router", None])
def test_uncovered_write_routes_are_reported_at_start_up(database, logged, place):
    app, idempotent = FastApiShop(database).create()
    route_class = idempotent.route_class(mode="attempt", exempt=lambda route: route.path == "/login")
    covered = APIRouter(route_class=route_class if place == "router" else APIRoute)
    forgotten, mounted = APIRouter(), FastAPI()
    if place == "application":
        app.router.route_class = route_class
    forgotten.api_route("/orders", methods=["GET", "PUT"])(lambda: None)
    forgotten.post("/dependency", dependencies=[idempotent(mode="transaction")])(lambda: None)
    forgotten.post("/decorator")(idempotent(mode="attempt")(lambda: None))
    mounted.delete("/users")(lambda: None)
    for path in ("/login", "/covered") if place == "router" else ():
        covered.post(path)(lambda: None)
    covered.include_router(forgotten, prefix="/inner")
    app.include_router(covered, prefix="/api")
    app.mount("/admin", mounted)
    with TestClient(app):
        listed = [line.partition(";")[0].partition(": ")[2] for line in logged(UNCOVERED)]
    assert listed == ["PUT /api/inner/orders, DELETE /admin/users"] * bool(place)


@pytest.mark.parametrize("adapter", [*MODES, "dependency"])
def test_websocket(adapter):
    def scope(connection: HTTPConnection):
        authenticated.append(connection.url.path)
        return "ada"

    app, authenticated = FastAPI(), []
    idempotent = pg_idempotency.fastapi.Idempotency(session=closing, scope=scope, required=True)
    idempotent.init_app(app)
    if adapter == "dependency":
        router = APIRouter(dependencies=[idempotent(mode="transaction")])
    else:
        router = APIRouter(route_class=idempotent.route_class(mode=adapter))

    @router.websocket("/feed")
    async def feed(socket: WebSocket):
        await socket.accept()
        await socket.send_text("hello")

    app.include_router(router)
    with TestClient(app).websocket_connect("/feed", headers=new_key()) as socket:
        assert (socket.receive_text(), authenticated) == ("hello", ["/feed"] * (adapter == "dependency"))
