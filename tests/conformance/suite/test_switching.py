"""A rolling deployment that changes a route's mode."""

import pytest
from support import paused, receive, waiting_backend

TRANSACTION, ATTEMPT = "default", "attempt_default"


@pytest.mark.parametrize(("old", "new"), [(TRANSACTION, ATTEMPT), (ATTEMPT, TRANSACTION)])
def test_running_and_finished_requests_are_not_repeated(client, database, old, new):
    with paused(database):
        first = client.start(old, steps=[("commit", client.insert("insert waits"))])
        waiting_backend(database)
        client.move(new)
        assert client.send(new).problem == (409, "in_progress")
    body = receive(first).body
    client.move(new)
    retry = client.send(new)
    assert (retry.status, retry.replayed, retry.body, client.count()) == (201, True, body, 1)
    assert len(retry.headers.get_all("X-Request-Id")) == 1


def test_transaction_leaves_an_unknown_key_to_the_operator(client, database):
    client.send(ATTEMPT, status=500)
    assert client.retry(ATTEMPT).problem == (409, "outcome_unknown")
    client.move(TRANSACTION)
    assert client.send().status == 409
    query = "SELECT idempotency.reconcile_attempt(%s, 'http:v1', 'k', 'completed', 'checked', '{\"id\": 7}', 201)"
    database.execute(query, [client.name])
    retry = client.send()
    assert (retry.status, retry.body, client.count()) == (201, b'{"id": 7}', 1)
