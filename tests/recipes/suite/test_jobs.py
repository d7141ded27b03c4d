"""The workers of docs/jobs.md, in Celery and BullMQ on Redis. Each test places an order that emails two recipients.

A fault hits the order or the first email. Once the queue is empty, every job is done exactly once, or has failed
with an attempt that says why.
"""

import json
import os
import re
import socket
import ssl
import subprocess
import tempfile
import threading
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest
from faults import (
    PATIENCE,
    connect,
    count,
    failing_handshakes,
    http_server,
    lost_commit_reply,
    paused,
    reset,
    standby,
    stopped_server,
    trigger,
    until,
    value,
    waiting,
)
from manual import DOCS, Recipe
from queues import EXAMPLE, BullMQ, Celery, Queue

# What the provider does with a request: whether it sends the email, and its status. None loses the response.
Step = tuple[bool, int | None]
SENT, THROTTLED = (True, 202), (False, 429)
RESET = 0  # Like the status None, but the client gets ECONNRESET.
# How an email ends: how often it was sent, the state of its attempt, and the outcome of its job.
DONE, UNKNOWN, REFUSED = (1, "completed", "succeeded"), (1, "unknown", "failed"), (0, "refused", "failed")
OTHER_SESSIONS = (
    "pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend' "
    "AND pid <> pg_backend_pid()"
)


class Shop:
    """One order, and a mail provider without idempotency keys. `script` has its steps for the first recipient."""

    def __init__(self, queue: Queue, port: int, tls: ssl.SSLContext, stack: ExitStack) -> None:
        self.queue, self.port, self.tls, self.stack = queue, port, tls, stack
        self.database = stack.enter_context(connect())
        self.job = f"order-{uuid.uuid4().hex}"
        self.mails = [f"{self.job}-mail-{index}" for index in range(2)]
        self.recipients = [f"{name}@{self.job}.example" for name in ("ada", "bob")]
        self.script: list[Step] = []
        self.sent: list[str] = []
        self.has_request, self.may_respond, self.is_up = threading.Event(), threading.Event(), False
        self.may_respond.set()

    def respond(self, request: BaseHTTPRequestHandler, body: bytes) -> tuple[int, dict[str, str], str] | None:
        to = json.loads(body)["to"]
        sends, status = self.script.pop(0) if self.script and to == self.recipients[0] else SENT
        self.sent += [to] * sends
        self.has_request.set()
        self.may_respond.wait(PATIENCE)
        if status == RESET:
            reset(request.connection)
        return status and (status, {"Location": "/elsewhere"}, "")

    def start_provider(self) -> None:
        if not self.is_up:
            self.stack.enter_context(http_server(self.respond, self.port, self.tls))
            self.is_up = True

    def place_order(self, item: str = "lamp", is_provider_up: bool = True, only_waits: bool = False) -> None:
        if is_provider_up:
            self.start_provider()
        self.queue.add(self.job, {"customer": self.job, "item": item, "notify": self.recipients}, only_waits)
        self.queue.start()

    @contextmanager
    def sending(self) -> Iterator[None]:
        """Places the order, and runs the block while the worker waits for the response to the first email."""
        self.may_respond.clear()
        try:
            self.place_order()
            until(self.has_request.is_set)
            yield
        finally:
            self.may_respond.set()

    def await_delivery(self, job: str) -> None:
        until(lambda: self.queue.outcome(job))

    def await_jobs(self, *jobs: str) -> None:
        self.queue.start()
        for job in jobs:
            until(lambda job=job: self.queue.drain() and self.queue.outcome(job) in ("succeeded", "failed"))

    def waits_or_has_ended(self) -> bool:
        warning = f'waiting for the database.* key="{self.mails[0]}"'
        return bool(re.search(warning, self.queue.log.read_text()) or self.queue.outcome(self.mails[0]))

    def disconnect(self) -> None:
        assert value(self.database, f"SELECT count(pg_terminate_backend(pid, {PATIENCE}000)) FROM {OTHER_SESSIONS}")

    def orders(self) -> list[str]:
        return value(self.database, "SELECT ARRAY(SELECT item FROM orders WHERE customer = %s)", self.job)

    def check(self, first_mail: tuple[int, str | None, str]) -> None:
        self.await_jobs(self.job)
        assert (self.orders(), self.queue.outcome(self.job)) == (["lamp"], "succeeded")
        self.await_jobs(*self.mails)
        state = "SELECT (SELECT state FROM idempotency.find_attempt('mail', 'send-mail:v1', %s))"
        mails = zip(self.recipients, self.mails, strict=True)
        ends = [(self.sent.count(to), value(self.database, state, job), self.queue.outcome(job)) for to, job in mails]
        assert ends == [first_mail, DONE]
        attention = f"idempotency.idempotency_attention WHERE request_key LIKE '{self.job}%'"
        assert count(self.database, attention) == (first_mail[1] == "unknown")


def kill_before_commit(shop: Shop) -> None:
    with paused(shop.database, "orders"):
        shop.place_order()
        until(lambda: waiting(shop.database))
        shop.queue.kill_job()


def kill_after_commit(shop: Shop) -> None:
    """The server finishes the COMMIT after the kill, so the worker has enqueued no email."""
    with paused(shop.database, "orders", at_commit=True):
        shop.place_order()
        until(lambda: waiting(shop.database))
        shop.queue.kill()
    assert shop.orders()


def duplicate(shop: Shop) -> None:
    shop.place_order()
    shop.check(DONE)
    shop.place_order()


def failure(statements: str, shop: Shop) -> None:
    """The order's insert runs these statements until its first delivery has ended."""
    with trigger(shop.database, "orders", statements), connect() as other:
        other.execute("SELECT pg_advisory_lock(1)")
        shop.place_order()
        shop.await_delivery(shop.job)
        assert not shop.orders()


def wait_timeout(shop: Shop) -> None:
    """The transaction of a lost worker still holds the ID, and then rolls back."""
    configure = "SELECT idempotency.configure_operation('accept:v1', %s)"
    shop.database.execute(configure, ['{"wait_timeout": "50 ms"}'])
    shop.stack.callback(shop.database.execute, configure, ['{"wait_timeout": null}'])
    with connect() as lost, lost.transaction(force_rollback=True):
        lost.execute("SELECT idempotency.accept_message('place-order', %s)", [shop.job])
        shop.place_order(only_waits=True)
        shop.await_delivery(shop.job)


def disconnect_before_commit(shop: Shop) -> None:
    with paused(shop.database, "orders"):
        shop.place_order()
        until(lambda: waiting(shop.database))
        shop.disconnect()


def disconnect_after_commit(shop: Shop) -> None:
    shop.queue.kill()  # Only a new worker connects through the proxy.
    with lost_commit_reply():
        shop.place_order()
        shop.await_jobs(shop.job, *shop.mails)
        shop.queue.kill()


def outage(shop: Shop) -> None:
    shop.place_order(is_provider_up=False)
    shop.await_delivery(shop.mails[0])
    shop.start_provider()


def failed_handshake(close: Callable[[socket.socket], None], shop: Shop) -> None:
    with failing_handshakes(shop.port, close):
        shop.place_order(is_provider_up=False)
        shop.await_delivery(shop.mails[0])
    shop.start_provider()


def responses(script: list[Step], shop: Shop) -> None:
    shop.script += script
    shop.place_order()


def restart_while_sending(script: list[Step], shop: Shop) -> None:
    """The provider responds while PostgreSQL is down. It stays down until the worker waits for it, or has given up."""
    shop.script += script
    with shop.sending(), stopped_server():
        shop.may_respond.set()
        until(shop.waits_or_has_ended)
    shop.database = shop.stack.enter_context(connect())


def switchover_while_sending(shop: Shop) -> None:
    """The worker's address leads to a standby, which is promoted once the worker waits for it, or has given up."""
    successor, address = shop.stack.enter_context(standby()), shop.queue.folder / "primary"
    address.symlink_to(os.environ["PGHOST"])
    shop.stack.enter_context(pytest.MonkeyPatch.context()).setenv("PGHOST", str(address))
    shop.queue.kill()  # Only a new worker uses that address.
    shop.stack.callback(shop.queue.kill)
    with shop.sending():
        shop.stack.enter_context(stopped_server())
        address.unlink()
        address.symlink_to(successor)
    until(shop.waits_or_has_ended)
    shop.database = shop.stack.enter_context(connect())
    assert value(shop.database, "SELECT pg_promote()")


def lost_attempt(shop: Shop) -> None:
    """As after a failover to a standby that had not received the attempt."""
    with shop.sending():
        shop.database.execute("DELETE FROM idempotency.idempotency_record WHERE request_key = %s", shop.mails[:1])


def kill_while_sending(shop: Shop) -> None:
    with shop.sending():
        shop.queue.kill()
    # The redelivery meets the killed worker's lease, however slowly the next worker starts.
    lease = "UPDATE idempotency.idempotency_record SET lease_until = now() + %s::interval WHERE request_key = %s"
    shop.database.execute(lease, ["1 hour", shop.mails[0]])
    shop.queue.start()
    shop.await_delivery(shop.mails[0])
    assert shop.queue.outcome(shop.mails[0]) == "retrying"
    shop.database.execute(lease, ["0", shop.mails[0]])


def kill_after_sending(shop: Shop) -> None:
    """The server stores the outcome after the kill, so the queue has no acknowledgment."""
    is_outcome = f"NEW.request_key = '{shop.mails[0]}' AND NEW.state = 'completed'"
    with paused(shop.database, "idempotency.idempotency_record", at_commit=True, when=is_outcome):
        shop.place_order()
        until(lambda: count(shop.database, f"{OTHER_SESSIONS} AND wait_event = 'advisory'"))
        shop.queue.kill()


def shutdown_while_sending(shop: Shop) -> None:
    with shop.sending():
        shop.queue.worker.terminate()
    assert shop.queue.stop() == 0


LOCK_TIMEOUT = "SET LOCAL lock_timeout = '50ms'; PERFORM pg_advisory_xact_lock(1)"
FAULTS: dict[str, tuple[Callable[[Shop], None], tuple[int, str | None, str]]] = {
    "duplicate": (duplicate, DONE),
    "kill_before_commit": (kill_before_commit, DONE),
    "kill_after_commit": (kill_after_commit, DONE),
    "not_ready": (partial(failure, "RAISE 'the customer does not exist yet'"), DONE),
    "lock_timeout": (partial(failure, LOCK_TIMEOUT), DONE),
    "wait_timeout": (wait_timeout, DONE),
    "disconnect_before_commit": (disconnect_before_commit, DONE),
    "outage": (outage, DONE),
    "closed_handshake": (partial(failed_handshake, socket.socket.close), DONE),
    # Node.js reports the same code, message and system call for these two.
    "reset_handshake": (partial(failed_handshake, reset), DONE),
    "reset_after_sending": (partial(responses, [(True, RESET)]), UNKNOWN),
    "401": (partial(responses, [(False, 401)]), DONE),
    "403": (partial(responses, [(False, 403)]), DONE),
    "429": (partial(responses, [THROTTLED]), DONE),
    "invalid_address": (partial(responses, [(False, 422)]), REFUSED),
    "503_after_sending": (partial(responses, [(True, 503)]), UNKNOWN),
    # A client that retried or followed the redirect would report the 429, and the next delivery would send again.
    "lost_response_then_429": (partial(responses, [(True, None), THROTTLED]), UNKNOWN),
    "redirect_then_429": (partial(responses, [(True, 307), THROTTLED]), UNKNOWN),
    "restart_after_sending": (partial(restart_while_sending, []), DONE),
    "restart_after_429": (partial(restart_while_sending, [THROTTLED]), DONE),
    "switchover_while_sending": (switchover_while_sending, DONE),
    "lost_attempt": (lost_attempt, (1, None, "failed")),
    "kill_while_sending": (kill_while_sending, UNKNOWN),
    "kill_after_sending": (kill_after_sending, DONE),
    "shutdown_while_sending": (shutdown_while_sending, DONE),
    "disconnect_after_commit": (disconnect_after_commit, DONE),
}


# The workers' code does not depend on the edition, so each edition gets one queue.
@pytest.fixture(scope="module", params=[(Celery, "sql_edition"), (BullMQ, "extension")], ids=["celery", "bullmq"])
def queue(request: pytest.FixtureRequest, databases: Callable, port: int, tls: ssl.SSLContext) -> Iterator[Queue]:
    kind, edition = request.param
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setenv("PGDATABASE", databases(edition).name)
        patch.setenv("MAIL_URL", f"https://127.0.0.1:{port}")
        stack.callback(databases(edition).reset)
        with connect() as database:
            Recipe("jobs.md", "Set up the queue").define(database)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        command = ["redis-server", "--port", "0", "--unixsocket", folder / "redis", "--save", ""]
        redis = stack.enter_context(subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL))
        stack.callback(redis.kill)
        until((folder / "redis").exists)
        queue = kind(folder)
        stack.callback(queue.close)
        yield queue


@pytest.fixture
def shop(queue: Queue, port: int, tls: ssl.SSLContext) -> Iterator[Shop]:
    start = len(queue.log.read_text())
    with ExitStack() as stack:
        yield Shop(queue, port, tls, stack)
    print(queue.log.read_text()[start:])  # For the report of a failure.


def test_used_id_with_other_arguments_fails(shop: Shop) -> None:
    """As after Celery's retry(args=...) or replace(), or when BullMQ's counter restarts."""
    shop.place_order()
    shop.check(DONE)
    shop.place_order("desk")
    shop.await_delivery(shop.job)
    assert (shop.queue.outcome(shop.job), shop.orders()) == ("failed", ["lamp"])


def test_operator_resends_an_email(shop: Shop) -> None:
    responses([(False, 503)], shop)
    shop.check((0, "unknown", "failed"))
    key = "'mail', 'send-mail:v1', %s"
    shop.database.execute(f"SELECT idempotency.reconcile_attempt({key}, 'retry', 'not sent')", shop.mails[:1])
    request = "SELECT request FROM idempotency.idempotency_keys WHERE request_key = %s"
    shop.queue.resend(shop.mails[0], value(shop.database, request, shop.mails[0]))
    shop.check(DONE)


@pytest.mark.parametrize("name", FAULTS)
def test_fault(shop: Shop, name: str) -> None:
    inject, first_mail = FAULTS[name]
    inject(shop)
    shop.check(first_mail)


@pytest.mark.parametrize("queue", [(BullMQ, "extension")], ids=["bullmq"], indirect=True)
def test_outage_of_a_host_with_two_addresses(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """One address times out, and the other refuses. Node.js reports an AggregateError with the code ETIMEDOUT."""
    monkeypatch.setenv("MAIL_URL", f"https://mail.test:{shop.port}")
    monkeypatch.setenv("NODE_OPTIONS", f'--require "{Path(__file__).with_name("two_addresses.cjs")}"')
    shop.queue.kill()
    shop.stack.callback(shop.queue.kill)
    shop.stack.enter_context(socket.socket()).bind(("127.0.0.2", shop.port))
    # A listener whose backlog is full ignores further connections.
    with socket.create_server(("127.0.0.1", shop.port), backlog=0) as full:
        with socket.create_connection(full.getsockname()):
            shop.place_order(is_provider_up=False)
            shop.await_delivery(shop.mails[0])
    shop.start_provider()
    shop.check(DONE)


@pytest.mark.parametrize(("language", "files"), [("py", ["worker.py"]), ("ts", ["queues.ts", "worker.ts"])])
def test_page_shows_the_whole_example(language: str, files: list[str]) -> None:
    """The page omits only the comments above each file's imports."""
    shown = re.findall(rf"(?ms)^```{language}\n(.*?)^```$", (DOCS / "jobs.md").read_text())
    code = [re.search(r"(?ms)^import .*", (EXAMPLE / name).read_text())[0] for name in files]
    assert re.findall(".+", "".join(shown)) == re.findall(".+", "".join(code))
