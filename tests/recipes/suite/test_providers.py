"""docs/external-calls.md and examples/sql-attempts: what a worker concludes from a provider's responses."""

import http.client
import json
import re
from contextlib import suppress
from types import SimpleNamespace

import boto3
import pytest
import stripe
from botocore.config import Config
from faults import connect, count, expire_leases, http_server, overlap, value
from manual import DOCS, ROOT, section
from pg_idempotency import NotPerformedError, attempt
from shop import OrderTaken, Provider, Shop

pytestmark = pytest.mark.extension


@pytest.fixture
def provider():
    """`script` has a (performs, status) pair for each request; None loses the response. Later requests succeed."""

    def respond(request, body):
        performs, status = state.script.pop(0) if state.script else (True, 201)
        state.performed += [request.headers.get("Idempotency-Key")] * performs
        result = {"id": "x_1", "MessageId": "x_1", "cents": 5} if status == 201 else {"error": {"message": "no"}}
        headers = {"x-amzn-ErrorType": "TooManyRequestsException"} if status == 429 else {}
        return status and (status, headers, json.dumps(result))

    with http_server(respond) as url:
        state = SimpleNamespace(url=url, script=[], performed=[])
        yield state


def sdk_call(sdk, url, monkeypatch):
    """Returns a callback that calls the SDK with the manual's setting, and releases the attempt after a 429."""
    row = re.search(rf"^\| {sdk} \| `(.*?)`", (DOCS / "external-calls.md").read_text(), re.MULTILINE)
    options = eval(f"dict({row[1] if row else ''})", {"Config": Config})
    if sdk == "Stripe":
        for name, setting in {"api_key": "sk_test_mock", "api_base": url, "enable_telemetry": False, **options}.items():
            monkeypatch.setattr(stripe, name, setting)
        send, throttled = stripe.PaymentIntent.create, stripe.RateLimitError
    else:
        keys = {"region_name": "us-east-1", "aws_access_key_id": "mock", "aws_secret_access_key": "mock"}
        client = boto3.client("sesv2", endpoint_url=url, **keys, **options)
        send, throttled = client.send_email, client.exceptions.TooManyRequestsException

    def call(current):
        try:
            if sdk == "Stripe":
                return send(amount=5, currency="eur", idempotency_key=current.provider_key).id
            return send(Content={"Raw": {"Data": b"receipt"}})["MessageId"]
        except throttled as error:
            raise NotPerformedError("429") from error

    return call


@pytest.mark.parametrize("sdk", ["Stripe", "boto3"])
@pytest.mark.parametrize(
    ("script", "state", "performed"),
    [
        ([(True, None)] + [(False, 429)] * 9, "unknown", 1),
        ([(True, None)], "unknown", 1),
        ([(False, 429)] * 9, "completed", 1),
    ],
    ids=["lost_then_429", "lost", "429"],
)
def test_sdk_retries(database, provider, monkeypatch, sdk, script, state, performed):
    provider.script += script
    call = sdk_call(sdk, provider.url, monkeypatch)
    for _ in range(2):  # The retry finds that the provider has recovered.
        with suppress(Exception):
            attempt(database, "s", "call:v1", "k", {}, call)
        provider.script.clear()
    assert value(database, "SELECT state FROM idempotency.find_attempt('s', 'call:v1', 'k')") == state
    assert len(provider.performed) == performed


def test_keys_of_several_steps(database):
    expressions = ", ".join(re.findall(r"`(provider_key \|\| .*?)`", section("external-calls.md", "Several steps")))
    database.execute("""SELECT idempotency.configure_operation('ship:v1', '{"repeatable": true}')""")
    keys = f"SELECT ARRAY[{expressions}] FROM idempotency.begin_attempt('s', 'ship:v1', 'o-1', '{{}}')"
    first = value(database, keys)
    expire_leases(database)
    assert len(set(first)) == 2 and value(database, keys) == first


@pytest.fixture
def shop(database, provider, monkeypatch):
    monkeypatch.setenv("PGOPTIONS", "-c search_path=public,idempotency")
    shop = Shop(connect, Provider(lambda: http.client.HTTPConnection(provider.url.removeprefix("http://"))))
    with shop.database:
        shop.database.execute((ROOT / "examples/sql-attempts/shop.sql").read_text())
        yield shop


def test_gateway_error_after_a_transfer(shop, provider):
    provider.script.append((True, 503))
    assert [shop.pay_seller("o-1", {"cents": 5}).state for _ in range(2)] == ["unknown"] * 2
    assert len(provider.performed) == 1


@pytest.mark.parametrize("status", [401, 403, 408, 409, 429])
def test_rejected_retry_does_not_decide_a_charge(shop, provider, status):
    provider.script += [(True, 201), (True, None), (False, status), (False, status)]
    assert shop.charge_card("o-1", {"cents": 5}).state == "in_progress"
    expire_leases(shop.database)
    shop.finish_what_was_left()
    assert count(shop.database, "booking") == 1 and len(set(provider.performed)) == 1


@pytest.mark.parametrize(
    ("script", "then", "is_freed"),
    [
        ([], None, False),
        ([], "DELETE FROM idempotency_record", False),
        ([(True, None)] * 3, None, False),
        ([(False, 429)], None, False),
        ([(False, 429)], "SELECT abandon_request('shop-7', 'charge-card:v1', 'o-1')", True),
        ([(False, 402)], None, True),
        ([(False, 402)], "DELETE FROM idempotency_record", True),
    ],
    ids=["paid", "paid_and_purged", "unsettled", "released", "abandoned", "refused", "refused_and_purged"],
)
def test_second_key_for_an_order(shop, provider, script, then, is_freed):
    provider.script += script
    first = shop.charge_card("o-1", {"cents": 5})
    assert shop.database.execute("SELECT order_id, provider_key FROM payment").fetchall() == [
        ("o-1", first.provider_key)
    ]
    shop.database.execute(then or "SELECT")
    provider.performed.clear()
    if is_freed:
        assert [shop.charge_card("o-1", {"cents": 5}, "second").state for _ in range(2)] == ["completed"] * 2
        assert value(shop.database, "SELECT array_agg(order_id) FROM booking") == ["o-1"]
    else:
        with pytest.raises(OrderTaken):
            shop.charge_card("o-1", {"cents": 5}, "second")
        assert not provider.performed and not shop.find("shop-7", "charge-card:v1", "second")


def test_purged_key_does_not_pay_again(shop, provider):
    assert shop.charge_card("o-1", {"cents": 5}).state == "completed"
    shop.database.execute("DELETE FROM idempotency_record")
    provider.performed.clear()
    with pytest.raises(OrderTaken):
        shop.charge_card("o-1", {"cents": 5})
    assert not provider.performed


def test_two_keys_for_an_order_concurrently(shop, provider):
    begin = """SELECT begin_charge('shop-7', 'charge-card:v1', 'first', '{"order": "o-1"}', NULL)"""
    other = Shop(connect, shop.provider)
    with other.database:
        second = overlap(
            shop.database, lambda one: one.execute(begin), lambda _: other.charge_card("o-1", {}, "second")
        )
    assert isinstance(second.exception(), OrderTaken) and not provider.performed
