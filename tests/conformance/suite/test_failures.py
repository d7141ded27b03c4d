"""Concurrent retries and killed processes."""

import os
import random
import select
import time
from contextlib import closing

import pytest
from support import Client, paused, receive, waiting_backend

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
    connections = [client.start(variant, key=str(key)) for key in range(60)]
    assert {receive(connection).status for connection in connections} == {201}
    assert client.count() == 60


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
def test_killed_application(app, database):
    """Kills before COMMIT, after COMMIT was sent, and at a random moment among ten requests, in turn."""
    generator = random.Random(1)
    for kill in range(int(os.environ.get("KILLS") or 3)):
        client, order = Client(app, database), {"item": ["insert waits", "commit waits", "lamp"][kill % 3]}
        keys = [str(key) for key in range(10 if order["item"] == "lamp" else 1)]
        with paused(database):
            connections = [client.start("/orders", order, key=key) for key in keys]
            if order["item"] == "lamp":
                select.select([connection.sock for connection in connections], [], [], 120)
                time.sleep(generator.uniform(0, 0.005))
            else:
                waiting_backend(database)
            app.kill_and_restart()
        for key, connection in zip(keys, connections, strict=True):
            connection.close()
            retry = client.retry("/orders", order, key=key)
            assert retry.status == 201
            assert order["item"] == "lamp" or retry.replayed == (order["item"] == "commit waits")
        assert client.count() == len(keys)
