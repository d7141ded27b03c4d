"""Routes in attempt mode. Each run of a handler commits one order, so the count of orders is the count of runs."""

import functools
import json
import select
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing

import psycopg
import pytest
from support import (
    FINAL_UNKNOWN,
    Client,
    configure,
    expire_leases,
    multipart,
    paused,
    peers,
    receive,
    until,
    waiting_backend,
    waiting_backends,
)

pytestmark = pytest.mark.attempt

ROUTE = "attempt_default"
UNKNOWN = 409, "outcome_unknown"
WAIT = "plain", "SELECT pg_advisory_xact_lock_shared(1)"


def reconcile(client, verdict, response=None, status=None):
    query = "SELECT idempotency.reconcile_attempt(%s, 'http:v1', 'k', %s, 'checked', %s::jsonb, %s::integer)"
    client.database.execute(query, [client.name, verdict, response, status])


@pytest.mark.parametrize(
    "plan",
    [{"status": 200, "body": "stream"}, {"status": 303, "body": "empty"}, {"status": 401}, {"status": 429}],
    ids=str,
)
def test_response_is_replayed(client, plan):
    first, retry = client.send(ROUTE, **plan), client.send(ROUTE)
    assert (first.status, first.replayed, retry.status, retry.replayed) == (plan["status"], False, plan["status"], True)
    assert retry.body == first.body and retry.headers.get_all("Location") == ["/a: b"]
    assert (first.headers["Set-Cookie"], retry.headers["Set-Cookie"]) == ("session=secret", None)
    assert len(retry.headers.get_all("X-Request-Id")) == 1
    assert retry.headers["X-Request-Id"] != first.headers["X-Request-Id"]
    assert client.count() == 1


@pytest.mark.once
@pytest.mark.parametrize(
    "plan",
    [{}, {"body": "empty"}, {"body": "stream"}, {"body": "stream", "headers": {"Content-Length": "18"}}],
    ids=["bytes", "empty", "stream", "sized stream"],
)
def test_response_ends_only_after_it_is_stored(
    client: Client, connect: Callable[[], psycopg.Connection], plan: dict[str, object]
) -> None:
    with ThreadPoolExecutor() as threads, connect() as blocker:
        with paused(client.database):
            response = threads.submit(client.send, ROUTE, then=[WAIT], **plan)
            waiting_backend(client.database)
            blocker.execute("SELECT FROM idempotency.idempotency_record WHERE scope = %s FOR UPDATE", [client.name])
        waiting_backend(client.database, "transactionid")
        # TypeScript buffers a stream for its first 100 ms.
        assert not wait([response], timeout=0.2).done, "the client has its response, but the record is still locked"
    assert (response.result().status, client.state()) == (201, "completed")


@pytest.mark.once
def test_cors_headers_of_another_origin_are_not_replayed(client: Client) -> None:
    name, origin = "Access-Control-Allow-Origin", "https://first.example"
    assert client.send(ROUTE, headers={name: origin}).headers[name] == origin
    retry = client.send(ROUTE)
    assert retry.replayed and name not in retry.headers


@pytest.mark.once
def test_raised_client_error_is_replayed(client):
    first, retry = client.send(ROUTE, raises=402), client.send(ROUTE)
    assert (first.status, retry.status, retry.replayed, retry.body, client.count()) == (402, 402, True, first.body, 1)


@pytest.mark.parametrize(
    ("variant", "plan", "status"),
    [
        (ROUTE, {"status": 503}, 503),
        (ROUTE, {"status": 408}, 408),
        (ROUTE, {"raises": 500}, 500),
        (ROUTE, {"then": [("commit", "SELECT fail('22003')")]}, 500),
        ("attempt_strict", {"status": 423}, 423),
    ],
    ids=str,
)
def test_failure_leaves_the_key_unknown(client, variant, plan, status):
    first = client.send(variant, **plan)
    assert first.status == status and b"idempotency_" not in first.body
    assert (client.retry(variant).problem, client.count()) == (UNKNOWN, 1)


def test_failed_stream_is_not_stored(client):
    with closing(client.start(ROUTE, body="broken")):
        until(client.count)
        assert (client.retry(ROUTE).problem, client.count()) == (UNKNOWN, 1)


def test_handler_can_free_the_key(client):
    assert client.send(ROUTE, steps=[("not_performed", "")], status=429).status == 429
    client.assert_rolled_back(ROUTE)


@pytest.mark.parametrize("variant", ["attempt_small", "attempt_strict"])
def test_oversized_response_is_sent_whole(client, variant):
    first = client.send(variant, body="large")
    assert (first.status, len(first.body)) == (201, 3_000_000)
    assert (client.send(variant).problem, client.count()) == ((410, "gone"), 1)


def test_rejected_request_does_not_run(client):
    assert client.send("attempt_required", key=None).problem == (400, "invalid_key")
    assert client.send("attempt_small", b"x" * 1001, media="text/plain").problem == (413, "request_too_large")
    assert client.send("attempt_uninstalled").problem == (500, "configuration")
    anonymous = Client(client.app, client.database)
    anonymous.name = None
    assert anonymous.send(ROUTE).status == 401
    client.assert_rolled_back(ROUTE)


@pytest.mark.once
def test_requests_without_a_key_are_untouched(client):
    responses = [client.send(ROUTE, key=None), *(client.send(ROUTE, b"", media=None, method="GET") for _ in range(2))]
    assert {(each.status, each.replayed, each.headers["X-Provider-Key"]) for each in responses} == {(201, False, None)}
    assert client.count() == 3


@pytest.mark.once
def test_every_framework_replays(client, apps):
    first = client.send(ROUTE, **multipart("first", ("file", "a.png", b"\0\xff")))
    for name in peers(client.app):
        client.app = apps(name)
        replay = client.send(ROUTE, **multipart("retry", ("file", "a.png", b"\0\xff")))
        assert (name, replay.replayed, replay.body) == (name, True, first.body)
    assert client.count() == 1


@pytest.mark.once
def test_handler_can_still_read_the_body(client):
    data = b"\0\xff" * 50_000
    assert client.send(ROUTE, data, media="application/octet-stream", body="echo").body == data


def test_concurrent_retries(client):
    responses = [receive(connection) for connection in [client.start(ROUTE) for _ in range(30)]]
    succeeded = [response for response in responses if response.status != 409]
    assert {(response.status, response.body) for response in succeeded} == {(201, succeeded[0].body)}
    assert sum(not response.replayed for response in succeeded) == client.count() == 1


def test_more_keys_than_connections(client):
    connections = [client.start(ROUTE, key=str(key)) for key in range(40)]
    assert ({receive(connection).status for connection in connections}, client.count()) == ({201}, 40)


def test_retry_can_wait(client, database):
    with paused(database):
        first = client.start("attempt_waiting", then=[WAIT])
        waiting_backend(database)
        retry = client.start("attempt_waiting")
        assert not select.select([retry.sock], [], [], 0.1)[0]
    assert receive(first).body == receive(retry).body


@pytest.mark.parametrize("body", ["binary", "stream"])
def test_disconnect_does_not_cancel_the_handler(client, database, body):
    with paused(database):
        with closing(client.start(ROUTE, steps=[WAIT, ("commit", client.insert())], body=body)):
            waiting_backend(database)
        assert client.send(ROUTE).problem == (409, "in_progress")
    retry = client.retry(ROUTE)
    assert (retry.status, retry.replayed, len(retry.body), client.count()) == (201, True, 18, 1)


@pytest.mark.direct
def test_response_is_stored_on_a_new_connection(client, database):
    with paused(database):
        first = client.start(ROUTE, then=[WAIT])
        waiting_backend(database)
        claimed = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'shop' AND query ~ %s"
        assert database.execute(claimed, ["(begin|renew|complete)_attempt"]).rowcount
    assert (receive(first).body, client.count()) == (client.retry(ROUTE).body, 1)


# The variant, the order's item, and the number of orders after a retry.
KILLS = {
    "before commit": (ROUTE, "insert waits", 0),
    "during commit": (ROUTE, "commit waits", 1),
    "after commit": (ROUTE, "lamp", 1),
    "repeatable": ("attempt_repeatable", "lamp", 2),
    "unreconciled": ("attempt_unreconciled", "lamp", 1),
    "harmless": ("attempt_harmless", "lamp", 2),
}
# Each waiting request holds a connection, and the smallest pool has only a few.
KILLED_TOGETHER = [tuple(KILLS)[:3], tuple(KILLS)[3:]]


@functools.cache
def killed_clients(app, database, cases):
    """Interrupts one request of each case with a single kill, because restarting is slow."""
    clients = {case: Client(app, database) for case in cases}
    with paused(database), ExitStack() as connections:
        for number, case in enumerate(cases, 1):
            variant, item, _ = KILLS[case]
            steps = [("commit", clients[case].insert(item)), WAIT]
            connections.enter_context(closing(clients[case].start(variant, steps=steps)))
            backends = waiting_backends(database, number)
        app.kill_and_restart()
    until(lambda: not database.execute("SELECT FROM pg_locks WHERE pid = ANY (%s)", [backends]).rowcount)
    # The leases must not end by themselves while other tests run.
    extend = "UPDATE idempotency.idempotency_record SET lease_until = lease_until + '1 day' WHERE scope = ANY (%s)"
    database.execute(extend, [[client.name for client in clients.values()]])
    return clients


@pytest.mark.slow
@pytest.mark.parametrize("case", KILLS)
def test_killed_application(app, database, case):
    cases = next(cases for cases in KILLED_TOGETHER if case in cases)
    client, (variant, _, orders) = killed_clients(app, database, cases)[case], KILLS[case]
    assert client.send(variant).problem == (409, "in_progress")
    expire_leases(client)
    retry = client.send(variant)
    problem = {ROUTE: UNKNOWN, "attempt_unreconciled": FINAL_UNKNOWN}.get(variant)
    assert retry.problem == problem if problem else (retry.status, retry.replayed) == (201, False)
    assert client.count() == orders


def test_repeatable_route_keeps_its_provider_key(client):
    failed = client.send("attempt_repeatable", status=502)
    second, third = client.retry("attempt_repeatable"), client.send("attempt_repeatable")
    assert (second.status, second.replayed, third.replayed, client.count()) == (201, False, True, 2)
    assert len(failed.headers["X-Provider-Key"]) == 36
    assert failed.headers["X-Provider-Key"] == second.headers["X-Provider-Key"]
    assert client.send("attempt_repeatable", key="other").headers["X-Provider-Key"] != failed.headers["X-Provider-Key"]


@pytest.mark.parametrize("reconcile", [True, False])
def test_default_operation_is_never_repeated(client, database, reconcile):
    configure(database, "http:v1", repeatable=True, reconcile=reconcile)
    try:
        client.send(ROUTE, status=500)
        assert [client.retry(ROUTE).problem for _ in range(2)] == [(500, "configuration")] * 2
    finally:
        configure(database, "http:v1", repeatable=False, reconcile=True)
    assert (client.send(ROUTE).problem, client.count()) == (UNKNOWN, 1)


@pytest.mark.parametrize(
    ("stored", "media"),
    [
        ('{"id": 9007199254740993}', "application/json"),
        (json.dumps({"version": 1, "headers": ["content-type: text/plain"], "body": "cGFpZA=="}), "text/plain"),
    ],
    ids=["plain JSON", "stored format"],
)
def test_operator_records_a_response(client, stored, media):
    client.send(ROUTE, status=500)
    assert client.retry(ROUTE).problem == UNKNOWN
    reconcile(client, "completed", stored, 201)
    retry = client.send(ROUTE)
    assert (retry.status, retry.replayed, retry.headers["Content-Type"], client.count()) == (201, True, media, 1)
    assert retry.body == (b"paid" if media == "text/plain" else stored.encode())


def test_operator_allows_one_more_run(client):
    client.send(ROUTE, status=500)
    assert client.retry(ROUTE).problem == UNKNOWN
    reconcile(client, "retry")
    assert client.send(ROUTE, status=500).status == 500
    assert (client.retry(ROUTE).problem, client.count()) == (UNKNOWN, 2)
    reconcile(client, "completed")
    assert client.send(ROUTE).problem == (410, "gone")
