"""The recipes examples/http/typescript/shutdown.ts and observe.ts, in a real process of each Node framework."""

import http.client
import json
import os
import signal
import socket
import subprocess
import uuid
from contextlib import ExitStack, closing

import pytest
from support import HERE, until

pytestmark = [pytest.mark.only("express"), pytest.mark.once, pytest.mark.direct, pytest.mark.slow]
FREE, HELD = 61, 62  # Advisory locks.
SIGNALS = dict.fromkeys(["express", "nestjs", "fetch"], signal.SIGTERM)
SIGNALS |= dict.fromkeys(["fastify", "hono"], signal.SIGINT)


class Server:
    def __init__(self, stack, database, log, framework, limit_ms):
        self.stack, self.database, self.log, self.customer = stack, database, log, uuid.uuid4().hex
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        command = ["node", HERE / "suite/node_operation.js", framework, str(limit_ms)]
        environment = os.environ | {"PGUSER": "shop", "PORT": str(self.port)}
        output = stack.enter_context(log.open("w"))
        database.execute("SELECT pg_advisory_lock(%s)", [HELD])
        stack.callback(database.execute, "SELECT pg_advisory_unlock_all()")
        self.process = stack.enter_context(subprocess.Popen(command, env=environment, stdout=output, stderr=output))
        stack.callback(self.process.kill)
        self.await_line("listening")

    def await_line(self, line):
        until(lambda: self.process.poll() is not None or line in self.log.read_text().splitlines())
        assert self.process.poll() is None, self.log.read_text()

    def start(self, key, lock, **headers):
        connection = self.stack.enter_context(closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=120)))
        headers |= {"Authorization": f"Bearer {self.customer}", "Idempotency-Key": key, "X-Lock": str(lock)}
        connection.request("POST", "/work", headers=headers)
        return connection

    def await_handlers(self, count):
        query = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = %s AND NOT granted"
        until(lambda: self.database.execute(query, [HELD]).fetchone() == (count,))

    def states(self):
        query = "SELECT request_key, state FROM idempotency.idempotency_keys WHERE scope = %s"
        return dict(self.database.execute(query, [self.customer]))


@pytest.fixture
def start(database, tmp_path):
    with ExitStack() as stack:
        yield lambda framework, limit_ms: Server(stack, database, tmp_path / "log", framework, limit_ms)


@pytest.mark.parametrize("framework", SIGNALS)
def test_shutdown_loses_no_outcome_and_each_is_observed(database, start, framework):
    server = start(framework, 600_000)
    for _ in range(2):  # These connections stay open.
        assert server.start("done", FREE).getresponse().read() == b""
    left, early = server.start("left", HELD), server.start("early", HELD, **{"X-Early": "yes"})
    with early.getresponse() as response:
        assert response.status == 201
    server.await_handlers(2)
    left.close()
    early.close()

    server.process.send_signal(SIGNALS[framework])
    server.await_line("closed")
    server.process.send_signal(SIGNALS[framework])  # A launcher can forward a signal that the process also got.
    assert server.states() == {"done": "completed", "left": "pending", "early": "pending"}
    database.execute("SELECT pg_advisory_unlock(%s)", [HELD])
    assert server.process.wait(120) == 0, server.log.read_text()
    assert server.states() == dict.fromkeys(["done", "left", "early"], "completed")
    assert database.execute("SELECT count(*) FROM orders WHERE customer = %s", [server.customer]).fetchone() == (3,)

    *spans, last = [json.loads(line) for line in server.log.read_text().splitlines() if line.startswith("{")]
    assert last["ended"]
    for outcome, count in [("executed", 3), ("replayed", 1)]:
        assert f'idempotency_requests_total{{operation="http:v1",outcome="{outcome}"}} {count}\n' in last["metrics"]
    assert [line["span"].get("idempotency.outcome") for line in spans[:2]] == ["executed", "replayed"]


def test_shutdown_names_the_keys_that_remain_at_the_limit(start):
    server = start("express", 200)
    server.start("stuck", HELD)
    server.await_handlers(1)
    server.process.send_signal(signal.SIGTERM)
    assert server.process.wait(120) == 1
    assert f'has no outcome: operation="http:v1" scope="{server.customer}" key="stuck"' in server.log.read_text()
