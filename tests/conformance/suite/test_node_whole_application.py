"""The section "Protect a whole application" of each Node framework's page."""

import http.client
import json
import os
import subprocess
import uuid
from contextlib import closing

import pytest
from support import EXAMPLES, HERE

pytestmark = [pytest.mark.only("express"), pytest.mark.once, pytest.mark.direct]
UNUSED_TRANSACTION = """
import { Hono } from 'hono';
import pg from 'pg';
import { idempotency } from 'pg-idempotency/hono';
const pool = new pg.Pool();
const log = ({ message }) => console.log(message);
const app = new Hono().use(idempotency({ pool, scope: () => crypto.randomUUID(), mode: 'transaction', log })());
app.post('/orders/:id', (c) => c.json({}));
await app.request('/orders/7', { method: 'POST', headers: { 'Idempotency-Key': 'k' } });
await pool.end();
"""


class Customer:
    def __init__(self, ports, framework, database):
        self.ports, self.framework, self.database, self.name = ports, framework, database, uuid.uuid4().hex

    def send(self, method, path, key="k", server=None):
        """Returns the status, and whether the response is a replay."""
        headers = {"Authorization": f"Bearer {self.name}", "Content-Type": "application/json"}
        port = self.ports[server or self.framework]
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
            connection.request(method, path, '{"item": "lamp"}', headers | ({"Idempotency-Key": key} if key else {}))
            response = connection.getresponse()
            response.read()
            return response.status, "Idempotent-Replayed" in response.headers

    def add_to(self, access_list):
        assert self.send("POST", f"/{access_list}/{self.name}", server="access") == (200, False)

    def operations(self):
        query = "SELECT operation FROM idempotency.idempotency_keys WHERE scope = %s AND state <> 'pending'"
        return [operation for (operation,) in self.database.execute(query, [self.name])]


@pytest.fixture(scope="module")
def ports(stripe_server):
    command = ["node", HERE / "suite/whole_application.js"]
    environment = os.environ | stripe_server.environment | {"PGUSER": "shop"}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as process:
        try:
            yield json.loads(process.stdout.readline())
        finally:
            process.kill()


@pytest.fixture(params=["express", "fastify", "nestjs", "hono", "fetch"])
def ada(request, ports, database):
    customer = Customer(ports, request.param, database)
    yield customer
    database.execute("DELETE FROM idempotency.idempotency_record WHERE scope = %s", [customer.name])


def test_replay_skips_only_the_checks_after_the_adapter(ada):
    assert (ada.send("PATCH", "/orders/1"), ada.operations()) == ((200, False), ["app:v1"])
    ada.add_to("readOnly")
    assert (ada.send("PATCH", "/orders/1"), ada.send("PATCH", "/orders/1", "new")) == ((200, True), (403, False))
    ada.add_to("suspended")
    assert ada.send("PATCH", "/orders/1") == (403, False)


def test_token_is_not_stored(ada):
    assert ([ada.send("POST", "/tokens") for _ in range(2)], ada.operations()) == ([(201, False)] * 2, [])


def test_token_is_not_stored_under_another_spelling(ada):
    path = {"express": "/Tokens//", "fastify": "/tokens/", "nestjs": "/Tokens/"}.get(ada.framework, "/tokens?a")
    assert ([ada.send("POST", path) for _ in range(2)], ada.operations()) == ([(201, False)] * 2, [])


def test_payment_has_its_own_operation(ada):
    # The request names no order, so the handler refuses it.
    assert [ada.send("POST", "/payments") for _ in range(2)] == [(400, False), (400, True)]
    assert ada.operations() == ["charge:v1"]


def test_unmatched_path_gets_404(ada):
    is_stored = ada.framework in ("express", "hono", "fetch")
    responses = [ada.send("POST", "/missing", key) for key in ["k", "k", None]]
    assert responses == [(404, False), (404, is_stored), (404, False)]
    assert ada.operations() == ["app:v1"] * is_stored


def test_warning_names_its_route_in_the_newest_hono():
    command = ["node", "--input-type=module", "--eval", UNUSED_TRANSACTION]
    output = subprocess.check_output(command, cwd=EXAMPLES, env=os.environ | {"PGUSER": "shop"}, text=True, timeout=600)
    assert output.startswith("POST /orders/:id: the handler succeeded without using")
