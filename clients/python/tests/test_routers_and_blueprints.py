"""One adapter for a FastAPI router or a Flask blueprint, and the adapters of the routes inside it."""

import re
import uuid
from dataclasses import dataclass
from functools import wraps
from typing import Annotated, Any, NamedTuple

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
CONFIGURATION_ERROR = 500, "configuration"
NESTED = "runs inside another adapter"
UNCOVERED = "ignore idempotency keys"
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


@pytest.fixture(params=[FlaskShop, WholeFlaskShop, FastApiShop])
def shop(request, database):
    return request.param(database)


@modes
def test_writes_replay(shop, mode, logged):
    shop.serve({"mode": mode, "required": True})
    for method in WRITES:
        assert shop.twice(method) == REPLAYED, method
    assert len(rows(shop.database)) == len(WRITES)
    assert not logged("")


@modes
def test_write_without_a_required_key_is_rejected(shop, mode, logged):
    shop.serve({"mode": mode, "required": True})
    assert shop.twice(headers={}) == KEY_MISSING
    assert rows(shop.database) == []
    assert not logged("")


@modes
@pytest.mark.parametrize("has_key", [False, True])
def test_other_requests_are_left_alone(shop, mode, has_key, logged):
    shop.serve({"mode": mode, "required": True})
    headers = new_key() if has_key else {}
    assert shop.twice("GET", "/", headers) == RAN_TWICE
    assert shop.twice("POST", "/free", headers) == RAN_TWICE
    assert shop.twice("POST", "/missing", headers) == not_replayed(404)
    assert shop.twice("TRACE", "/", headers) == not_replayed(405)
    assert shop.runs == len(rows(shop.database)) == 4
    assert shop.scopes == 0
    assert shop.operations() == []
    assert not logged("")


@modes
def test_no_replay_while_access_is_revoked(shop, mode):
    shop.serve({"mode": mode})
    assert shop.send("POST", "/", key := new_key()).status_code == 200
    for check in shop.checks:
        shop.revoked = check
        assert shop.twice(headers=key) == FORBIDDEN, check
    shop.revoked = None
    assert shop.twice(headers=key) == REPLAYED
    assert shop.runs == 1


@modes
def test_replay_skips_a_check_in_the_views_decorator(shop, mode):
    shop.serve({"mode": mode})
    assert shop.send("POST", "/", key := new_key()).status_code == 200
    shop.revoked = "decorator"
    assert shop.twice(headers=key) == REPLAYED
    assert shop.twice(headers=new_key()).first == 403
    assert shop.runs == 1


@modes
@pytest.mark.parametrize("inner", MODES)
def test_exempt_route_has_its_own_adapter(shop, mode, inner, logged):
    shop.serve({"mode": mode}, {"mode": inner, "operation": "mail:v1", "store_body": False})
    statuses = shop.twice(path="/free")
    assert statuses.first == 200
    assert statuses.retry == 410
    assert shop.runs == 1
    assert shop.operations() == ["mail:v1"]
    assert not logged(NESTED)


OUTER = [(kind, mode) for kind in (FlaskShop, FastApiShop) for mode in MODES] + [(DependencyShop, "transaction")]
outer_adapters = pytest.mark.parametrize(("kind", "mode"), OUTER)
ESSENTIAL = {"operation": "mail:v1", "store_body": False, "fingerprint_secret": "hidden", "required": True}


@outer_adapters
@pytest.mark.parametrize("name", ["mode", *ESSENTIAL])
def test_essential_difference_fails_and_frees_the_key(database, kind, mode, name, logged):
    shop, key, other = kind(database), new_key(), ESSENTIAL | {"mode": MODES[mode == "transaction"]}
    shop.serve({"mode": mode}, {"mode": mode, name: other[name]} | ({"key_header": "X"} if name == "required" else {}))
    for _ in range(2):
        assert reason(shop.send("POST", "/", key)) == CONFIGURATION_ERROR
    assert shop.runs == 0
    assert logged(f"would ignore its {name};")
    assert not logged(ESSENTIAL["fingerprint_secret"])
    shop.serve({"mode": mode})
    assert shop.twice(headers=key) == REPLAYED
    assert shop.runs == 1


@outer_adapters
def test_inner_adapter_adds_required(database, kind, mode, logged):
    (shop := kind(database)).serve({"mode": mode}, {"mode": mode, "required": True})
    assert shop.twice() == REPLAYED
    assert shop.twice(headers={}) == KEY_MISSING
    assert shop.runs == 1
    assert not logged(NESTED)


@outer_adapters
@pytest.mark.parametrize(("inner", "warnings"), [({}, 0), ({"max_response_bytes": 1}, 1)], ids=["same", "other"])
def test_outer_options_apply(database, kind, mode, inner, warnings, logged):
    shop, outcomes = kind(database), []
    own = {"mode": mode, "on_outcome": lambda _: outcomes.append("inner")} | inner
    shop.serve({"mode": mode, "on_outcome": lambda it: outcomes.append(it.outcome)}, own, inner_scope=lambda: "inner")
    assert shop.twice() == REPLAYED
    assert len(rows(database)) == 1
    assert shop.operations() == ["http:v1"]
    assert outcomes == ["executed", "replayed"]
    assert len(logged(NESTED)) == warnings


@outer_adapters
@pytest.mark.parametrize("inner", MODES)
@pytest.mark.parametrize("cause", ["header", "scope"])
def test_inner_adapter_is_alone_if_the_outer_finds_no_key(database, kind, mode, inner, cause, logged):
    shop = kind(database)
    outer = {"mode": mode, "key_header": "Other-Key" if cause == "header" else "Idempotency-Key"}
    if cause == "scope":
        shop.scope = lambda: UNPROTECTED
    shop.serve(outer, {"mode": inner, "operation": "mail:v1"}, inner_scope=lambda: shop.owner)
    assert shop.twice("GET") == RAN_TWICE
    assert not logged(NESTED)
    runs_of_reads = 2
    assert shop.twice("POST") == REPLAYED
    assert shop.runs == runs_of_reads + 1
    assert shop.operations() == ["mail:v1"]
    assert len(logged(NESTED)) == 1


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

    assert reason(shop.send("POST", "/", new_key())) == CONFIGURATION_ERROR
    assert shop.runs == 0
    assert shop.operations() == []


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
    for _ in range(2):
        assert reason(shop.send("POST", "/free", key)) == CONFIGURATION_ERROR
    assert shop.runs == 0
    assert logged("that the route exempts;")
    assert shop.twice(path="/free", headers={}) == RAN_TWICE
    shop.serve({"mode": mode}, {"mode": mode})
    assert shop.twice(path="/free", headers=key) == REPLAYED


def test_dependency_of_the_same_router_is_the_exempt_routes_own_adapter(database):
    app, idempotent = (shop := FastApiShop(database)).create()
    route_class = idempotent.route_class(mode="attempt", exempt=lambda _: True)
    router = APIRouter(route_class=route_class, dependencies=[idempotent(mode="transaction")])
    router.post("/")(lambda: None)
    app.include_router(router, prefix="/api")
    assert shop.twice() == REPLAYED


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
    assert shop.twice() == REPLAYED


invalid_exemptions = pytest.mark.parametrize("exempt", [{"/login"}, lambda: True, WebSocket.accept])


@invalid_exemptions
def test_flask_exempt_must_be_a_synchronous_function_of_the_request(database, exempt):
    app, *_ = (shop := FlaskShop(database)).create()
    with pytest.raises(ConfigurationError, match="exempt must be .* the request"):
        shop.idempotent.protect(app, mode="attempt", exempt=exempt)


@invalid_exemptions
def test_fastapi_exempt_must_be_a_synchronous_function_of_the_route(database, exempt):
    _, idempotent = FastApiShop(database).create()
    with pytest.raises(ConfigurationError, match="exempt must be .* the route"):
        idempotent.route_class(mode="attempt", exempt=exempt)


def match_or_none(subject):
    return re.match("/free", subject.path)


@modes
def test_truthy_result_of_exempt_fails_only_a_request_with_a_key(shop, mode, logged):
    shop.serve({"mode": mode, "exempt": match_or_none})
    assert reason(shop.send("POST", "/free", new_key())) == CONFIGURATION_ERROR
    assert shop.runs == 0
    assert shop.operations() == []
    assert logged("exempt returned a value of type Match")
    assert shop.twice(path="/free", headers={}) == RAN_TWICE


@modes
def test_route_is_protected_if_exempt_returns_none(shop, mode):
    shop.serve({"mode": mode, "exempt": match_or_none})
    assert shop.twice() == REPLAYED


def test_flask_blueprint_covers_its_children_and_no_other_view(database):
    app, parent, session = (shop := FlaskShop(database)).create()
    shop.idempotent.protect(parent, mode="transaction")
    child = flask.Blueprint("child", __name__)
    child.post("/child")(lambda: shop.work(session))
    app.post("/other")(lambda: shop.work(session))
    parent.register_blueprint(child)
    app.register_blueprint(parent)
    app.register_blueprint(parent, name="again", url_prefix="/again")
    assert shop.twice(path="/child").replayed
    assert shop.twice(path="/again/child").replayed
    assert not shop.twice(path="/other").replayed


def flask_transaction_inside_an_attempt(case, place):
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
    return shop


@pytest.mark.parametrize("place", ["blueprint", "method"])
def test_flask_frees_an_attempt_that_fails_before_the_handler(case, place):
    shop = flask_transaction_inside_an_attempt(case, place)
    assert shop.twice() == not_replayed(500)
    assert shop.runs == 0


def test_flask_keeps_an_attempt_that_fails_in_the_handler(case):
    shop = flask_transaction_inside_an_attempt(case, "called function")
    assert shop.twice() == Statuses(first=500, retry=409, replayed=False)
    assert shop.runs == 1


@pytest.mark.parametrize("dependency", [committing, in_block])
@pytest.mark.parametrize(
    ("status", "expected", "committed"), [(200, REPLAYED, ["a"]), (400, not_replayed(400), [])], ids=["200", "400"]
)
def test_route_class_with_a_dependency_that_commits(database, dependency, status, expected, committed):
    app, idempotent = (shop := FastApiShop(database)).create(dependency)
    app.router.route_class = idempotent.route_class(mode="transaction")

    @app.post("/api/")
    def view(session: Annotated[Session, Depends(dependency)]):
        add(session)
        return "done" if status == 200 else shop.reject(status)

    assert shop.twice() == expected
    assert rows(database) == committed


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
    assert operation["parameters"].pop()["name"] == "idempotency-key"
    assert "409" in operation["responses"]
    operation["responses"] = plain["/api/"]["post"]["responses"] | {"200": operation["responses"]["200"]}
    assert protected == plain
    assert shop.twice(path="/?number=1") == REPLAYED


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
    assert listed == (["PUT /api/inner/orders, DELETE /admin/users"] if place else [])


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
        assert socket.receive_text() == "hello"
        assert authenticated == (["/feed"] if adapter == "dependency" else [])
