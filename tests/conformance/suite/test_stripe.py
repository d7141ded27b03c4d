"""Stripe's SDKs as retrying clients. They connect to loopback only, with telemetry off."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import HERE, paused, proxy, until, waiting_backend

pytestmark = pytest.mark.slow


def python_sdk(port, customer, name, key=None):
    import stripe

    stripe.enable_telemetry = False
    addresses = dict.fromkeys(("api", "connect", "files", "meter_events"), f"http://127.0.0.1:{port}")
    sdk = stripe.StripeClient(customer, base_addresses=addresses, max_network_retries=5)
    try:
        created = sdk.v1.customers.create({"name": name}, {"idempotency_key": key} if key else {})
    except stripe.StripeError as error:
        return {"error": error.http_status}
    return {"id": created.id, "replayed": "Idempotent-Replayed" in created.last_response.headers}


def node_sdk(port, *arguments):
    return json.loads(subprocess.check_output(["node", HERE / "suite/stripe_client.js", str(port), *arguments]))


@pytest.mark.parametrize("create", [python_sdk, node_sdk])
def test_sdk_retries_a_lost_response_with_its_own_key(client, create):
    verdicts = iter([False])
    with proxy(("127.0.0.1", client.app.port), lambda _: next(verdicts, True)) as relay:
        assert create(relay.port, client.name, "ada")["replayed"]
    assert client.count() == 1


@pytest.mark.parametrize("create", [python_sdk, node_sdk])
def test_sdk_retries_409_and_reports_422(client, database, create):
    seen = []
    with proxy(("127.0.0.1", client.app.port), lambda data: not seen.append(data[:12])) as relay:
        with ThreadPoolExecutor() as threads, paused(database):
            first = client.start("/v1/customers", b"name=insert+waits", media="application/x-www-form-urlencoded")
            waiting_backend(database)
            retry = threads.submit(create, relay.port, client.name, "insert waits", "k")
            until(lambda: b"HTTP/1.1 409" in seen)
    assert retry.result() == json.load(first.getresponse()) | {"replayed": True}
    assert create(client.app.port, client.name, "bob", "k") == {"error": 422}
    assert client.count() == 1
