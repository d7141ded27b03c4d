"""In FastAPI's attempt mode, a retry is replayed although its input is no longer valid."""

from functools import wraps
from typing import Annotated

import pg_idempotency
import pytest
from comparison import new_key
from fastapi import APIRouter, Depends, FastAPI, Header, HTTPException, Response
from fastapi.exceptions import RequestValidationError
from fastapi.testclient import TestClient
from pg_idempotency.fastapi import Idempotency
from pydantic import AfterValidator, BaseModel
from test_fastapi_comparison import closing

coupons = set()


def unused(coupon):
    if coupon not in coupons:
        raise ValueError("unknown coupon")
    return coupon


Coupon = Annotated[str, AfterValidator(unused)]


class Order(BaseModel):
    coupon: Coupon


def order(body: Order):
    coupons.remove(body.coupon)
    return Response(b"ordered", 201, {"location": "/1"}, "text/plain")


async def order_async(body: Order):
    return order(body)


class Shop:
    def __init__(self):
        self.app, self.key = FastAPI(), new_key()
        self.idempotent = Idempotency(session=closing, scope=lambda: "ada", mode="attempt")
        self.idempotent.init_app(self.app)

    def send(self, **headers):
        return TestClient(self.app).post("/?coupon=spring", json={"coupon": "spring"}, headers=self.key | headers)


@pytest.fixture
def shop(database):
    coupons.add("spring")
    return Shop()


@pytest.mark.parametrize("handler", [order, order_async])
@pytest.mark.parametrize("by_class", [False, True])
def test_finished_request_is_replayed(shop, handler, by_class):
    router = APIRouter(route_class=shop.idempotent.route_class()) if by_class else APIRouter()
    router.post("/")(handler if by_class else shop.idempotent()(handler))
    shop.app.include_router(router)
    first, retry = shop.send(), shop.send()
    assert (retry.status_code, retry.content) == (201, b"ordered")
    assert dict(retry.headers) == dict(first.headers) | {"idempotent-replayed": "true"}


def test_replay_replaces_a_custom_validation_error(shop):
    shop.app.post("/")(shop.idempotent()(order))
    shop.app.add_exception_handler(RequestValidationError, lambda *_: Response(status_code=400))
    assert [shop.send().status_code for _ in range(2)] == [201, 201]


def test_invalid_request_leaves_a_new_key_unused(shop, statements):
    shop.app.post("/")(shop.idempotent()(order))
    coupons.clear()
    assert shop.send().status_code == 422
    assert statements == ["find_request"]


def test_invalid_request_does_not_claim_a_released_key(shop, database):
    def fail_once(body: Order):
        return Response(status_code=statuses.pop())

    statuses = [201, 503]
    pg_idempotency.configure_operation(database, "again:v1", repeatable=True)
    shop.app.post("/")(shop.idempotent(operation="again:v1")(fail_once))
    assert shop.send().status_code == 503
    coupons.clear()
    assert shop.send().status_code == 422
    coupons.add("spring")
    assert shop.send().status_code == 201


@pytest.mark.parametrize("status", [400, 403])
def test_no_replay_after_an_invalid_header(shop, status):
    def check(token):
        if token != "right":
            raise HTTPException(status)

    def handler(token: Annotated[str, Header(), AfterValidator(check)]):
        return "secret"

    shop.app.post("/")(shop.idempotent()(handler))
    responses = shop.send(token="right"), shop.send(token="wrong"), shop.send()
    assert [each.status_code for each in responses] == [200, status, 422]


def permit_by_query(coupon: Coupon):
    pass


def permit_by_body(body: Order):
    pass


@pytest.mark.parametrize("permit", [permit_by_query, permit_by_body])
def test_no_replay_after_a_skipped_dependency(shop, permit):
    shop.app.post("/", dependencies=[Depends(permit)])(shop.idempotent()(order))
    assert [shop.send().status_code for _ in range(2)] == [201, 422]


def test_no_replay_past_an_outer_decorator(shop):
    protected = shop.idempotent()(order)
    shop.app.post("/")(wraps(protected)(lambda **values: protected(**values)))
    assert [shop.send().status_code for _ in range(2)] == [201, 422]
