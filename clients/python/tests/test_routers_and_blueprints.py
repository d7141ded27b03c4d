"""One adapter for a FastAPI router or a Flask blueprint: the requests that it protects, and its exemptions."""

import re
from dataclasses import dataclass

import flask
import pg_idempotency.fastapi
import pytest
from comparison import engine, new_key, rows
from fastapi import FastAPI, WebSocket
from fastapi.responses import Response
from pg_idempotency import ConfigurationError
from router_support import (
    FORBIDDEN,
    KEY_MISSING,
    MODES,
    NESTED,
    RAN_TWICE,
    REPLAYED,
    WRITES,
    FastApiShop,
    FlaskShop,
    WholeFlaskShop,
    modes,
    not_replayed,
)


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
def test_truthy_result_of_exempt_fails_a_flask_request(database, mode, caplog):
    (shop := FlaskShop(database)).serve({"mode": mode, "exempt": match_or_none})
    assert [shop.send("POST", "/free", headers).status_code for headers in (new_key(), {})] == [500, 500]
    assert (shop.runs, shop.operations()) == (0, [])
    assert "exempt returned a value of type Match" in caplog.text


@modes
def test_truthy_result_of_exempt_fails_the_definition_of_a_fastapi_route(database, mode):
    with pytest.raises(ConfigurationError, match="exempt returned a value of type Match"):
        FastApiShop(database).serve({"mode": mode, "exempt": match_or_none})


@modes
def test_route_is_protected_if_exempt_returns_none(shop, mode):
    shop.serve({"mode": mode, "exempt": lambda _: None})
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
