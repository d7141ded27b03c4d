"""Each adapter accepts functions whose annotations only a type checker can resolve, and replays their responses.

Every CI run executes this file on the newest Python, so keep it short.
"""

import sys
from typing import TYPE_CHECKING, Annotated

import pytest
from comparison import compare
from django.http import HttpResponse
from django.urls import path
from django_support import add, serve_patterns, with_middleware  # noqa: F401
from fastapi import Depends
from ninja import NinjaAPI, Schema
from pg_idempotency.django import idempotent, idempotent_patterns
from rest_framework.decorators import api_view
from router_support import FastApiShop, FlaskShop, modes
from sqlalchemy.orm import Session
from test_django_patterns import send
from test_fastapi_comparison import closing

if TYPE_CHECKING:
    from typing import Any as Unresolved

if sys.version_info < (3, 14):
    pytest.skip("annotations are deferred since Python 3.14", allow_module_level=True)

pytestmark = modes


class Order(Schema):
    item: str = "a"


def is_exempt(request: Unresolved):
    return False


def scope(request: Unresolved):
    return "ada"


def test_fastapi(database, mode):
    app, adapter = (shop := FastApiShop(database)).create()
    app.router.route_class = adapter.route_class(mode=mode, exempt=is_exempt)

    @app.post("/api/")
    def view(user: Annotated[Unresolved, Depends(lambda: "ada")], session: "Annotated[Session, Depends(closing)]"):
        return user + shop.work(session)

    assert (shop.twice(), shop.runs) == ((200, 200, True), 1)


def test_flask(database, mode):
    app, _, session = (shop := FlaskShop(database)).create()
    shop.idempotent.protect(app, mode=mode, exempt=is_exempt)

    @app.post("/")
    def view() -> Unresolved:
        return shop.work(session)

    shop.idempotent.init_app(app)
    assert (shop.twice(), shop.runs) == ((200, 200, True), 1)


@pytest.mark.usefixtures("with_middleware")
def test_django(database, mode):
    @idempotent(mode=mode, scope=scope)
    def view(request: Unresolved):
        return HttpResponse(add().item, status=201)

    serve_patterns([path("", view)])
    compare(database, send, 201, "a")


@pytest.mark.usefixtures("with_middleware")
def test_rest_framework(database, mode):
    @api_view(["POST"])
    def view(request: Unresolved):
        return HttpResponse(add().item, status=201)

    serve_patterns(idempotent_patterns([path("", view)], mode=mode, scope=scope, exempt=is_exempt))
    compare(database, send, 201, "a")


@pytest.mark.usefixtures("with_middleware")
def test_ninja(database, mode):
    api = NinjaAPI(urls_namespace=f"deferred_{mode}")

    @api.post("/")
    @idempotent(mode=mode, scope=scope)
    def view(request: Unresolved, order: "Order"):
        return HttpResponse(add(order.item).item, status=201)

    serve_patterns([path("", api.urls)])
    compare(database, send, 201, "a")
