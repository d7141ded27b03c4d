"""Stripe's SDKs as retrying clients. They connect to loopback only, with telemetry off."""

import functools
import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import HERE, paused, proxy, until, waiting_backend

pytestmark = [pytest.mark.once, pytest.mark.slow]


def python_sdk(port, customer, name, key=None):
    import stripe

    stripe.enable_telemetry = False
    stripe.HTTPClient._sleep_time_seconds = lambda *_: 0
    addresses = dict.fromkeys(("api", "connect", "files", "meter_events"), f"http://127.0.0.1:{port}")
    sdk = stripe.StripeClient(customer, base_addresses=addresses, max_network_retries=5)
    try:
        created = sdk.v1.customers.create({"name": name}, {"idempotency_key": key} if key else {})
    except stripe.StripeError as error:
        return {"error": error.http_status}
    return {"id": created.id, "replayed": "Idempotent-Replayed" in created.last_response.headers}


@functools.cache
def node_process():
    """It exits with this process, when its input ends."""
    command = ["node", HERE / "suite/stripe_client.js"]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def node_sdk(*arguments):
    print(json.dumps(arguments), file=node_process().stdin, flush=True)
    return json.loads(node_process().stdout.readline())


@pytest.mark.parametrize("create", [python_sdk, node_sdk])
def test_sdk_retries_a_lost_response_with_its_own_key(client, create):
    verdicts = iter([False])
    with proxy(("127.0.0.1", client.app.port), lambda _: next(verdicts, True)) as relay:
        assert create(relay.port, client.name, "ada")["replayed"]
    assert client.count() == 1


@pytest.mark.parametrize("create", [python_sdk, node_sdk])
def test_sdk_retries_409_and_reports_422(client, database, create):
    seen, finished = [], threading.Event()

    def forward(data):
        """Holds the 409 until the first request has finished, so that the SDK cannot use up its retries."""
        seen.append(data[:12])
        return finished.wait(120)

    with proxy(("127.0.0.1", client.app.port), forward) as relay, ThreadPoolExecutor() as threads:
        with paused(database):
            first = client.start("/v1/customers", b"name=insert+waits", media="application/x-www-form-urlencoded")
            waiting_backend(database)
            retry = threads.submit(create, relay.port, client.name, "insert waits", "k")
            until(lambda: b"HTTP/1.1 409" in seen)
        created = json.load(first.getresponse())
        finished.set()
    assert retry.result() == created | {"replayed": True}
    assert create(client.app.port, client.name, "bob", "k") == {"error": 422}
    assert client.count() == 1
