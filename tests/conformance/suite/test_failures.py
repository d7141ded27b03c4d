"""Concurrent retries and killed processes."""

import os
import select
import time
from contextlib import closing

import pytest
from support import LONG, Client, paused, receive, waiting_backend, waiting_backends

SLOW_ORDER = "/orders", {"item": "insert waits"}


def test_retries_do_not_wait_for_the_first_request(client, database):
    with paused(database):
        first = client.start(*SLOW_ORDER)
        waiting_backend(database)
        retries = [client.start(*SLOW_ORDER) for _ in range(20)]
        assert {receive(retry).problem for retry in retries} == {(409, "in_progress")}
    assert receive(first).body == client.send(*SLOW_ORDER).body
    assert client.count() == 1


def test_retry_can_wait(client, database):
    with paused(database):
        first = client.start("waiting", steps=[("commit", client.insert("insert waits"))])
        waiting_backend(database)
        retry = client.start("waiting")
        waiting_backend(database, "transactionid")
    assert receive(first).body == receive(retry).body


def test_100_concurrent_retries(client):
    responses = [receive(connection) for connection in [client.start() for _ in range(100)]]
    succeeded = [response for response in responses if response.status != 409]
    assert {(response.status, response.body) for response in succeeded} == {(201, succeeded[0].body)}
    assert sum(not response.replayed for response in succeeded) == client.count() == 1


def test_more_keys_than_connections(client, app):
    variant = "lookup" if app.name == "fastapi" else "default"
    keys = 60 if app.framework == "fastapi" or LONG else 24  # FastAPI has 40 threads. The other limits are 5 to 15.
    connections = [client.start(variant, key=str(key)) for key in range(keys)]
    assert {receive(connection).status for connection in connections} == {201}
    assert client.count() == keys


def test_nothing_is_sent_before_commit(client, database):
    with paused(database):
        connection = client.start(steps=[("commit", client.insert("commit waits"))], body="stream")
        waiting_backend(database)
        assert not select.select([connection.sock], [], [], 0.05)[0]
    assert receive(connection).status == 201


@pytest.mark.parametrize("body", ["binary", "stream"])
def test_client_disconnects(client, database, body):
    with paused(database), closing(client.start(steps=[("commit", client.insert("insert waits"))], body=body)):
        waiting_backend(database)
    retry = client.retry()
    assert (retry.status, len(retry.body), client.count()) == (201, 18, 1)


def test_backend_is_terminated(client, database):
    with paused(database):
        connection = client.start(then=[("commit", client.insert("insert waits"))])
        database.execute("SELECT pg_terminate_backend(%s)", [waiting_backend(database)])
        assert receive(connection).problem == (503, "unavailable")
    client.assert_rolled_back()


@pytest.mark.slow
def test_killed_application(app, database, generator):
    """Each kill hits one request before COMMIT, one after COMMIT was sent, and ten at a random moment."""
    items = ["insert waits", "commit waits", *["lamp"] * 10]
    for _ in range(int(os.environ.get("KILLS") or (30 if LONG else 1))):
        client = Client(app, database)
        orders = [{"path": "/orders", "data": {"item": item}, "key": str(key)} for key, item in enumerate(items)]
        with paused(database):
            connections = [client.start(**order) for order in orders[:2]]
            waiting_backends(database, 2)
            connections += [client.start(**order) for order in orders[2:]]
            select.select([connection.sock for connection in connections], [], [], 120)
            time.sleep(generator.uniform(0, 0.005))
            app.kill_and_restart()
        for connection in connections:
            connection.close()
        retries = [client.retry(**order) for order in orders]
        assert {retry.status for retry in retries} == {201}
        assert (retries[0].replayed, retries[1].replayed, client.count()) == (False, True, len(orders))
