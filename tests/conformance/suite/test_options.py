"""The options and errors that both modes share."""

import json
import signal
from contextlib import ExitStack, closing

import pytest
import urllib3
from support import paused, waiting_backend


@pytest.mark.once
def test_key_in_another_header(client, mode):
    responses = [client.send(f"{mode}header", key_header="X-Idempotency-Key") for _ in range(2)]
    assert [response.replayed for response in responses] == [False, True]
    invalid = client.send(f"{mode}header", key_header="X-Idempotency-Key", key="a,b")
    assert invalid.problem == (400, "invalid_key") and b"X-Idempotency-Key" in invalid.body
    assert not client.send(f"{mode}header").replayed
    assert client.count() == 2


@pytest.mark.once
def test_key_from_the_request(client, mode):
    path = f"/probe/{mode}query/1"
    assert [client.send(f"{path}?key=a,b", key=header).replayed for header in (None, "other")] == [False, True]
    assert [client.send(path).replayed for _ in range(2)] == [False, False]
    assert client.count() == 3


def test_response_that_reports_a_failure(client, mode):
    first = client.send(f"{mode}failure", status=200, headers={"X-Failed": "1"})
    assert (first.status, first.body[:2]) == (200, b"\0\xff")
    if mode:
        assert (client.retry("attempt_failure").problem, client.count()) == ((409, "outcome_unknown"), 1)
    else:
        client.assert_rolled_back("failure")


def test_failed_commit_of_the_application_is_not_stored(client):
    assert client.send("attempt_default", then=[("commit", client.insert("commit fails 23505"))]).status == 500
    assert client.retry("attempt_default").problem == (409, "outcome_unknown")


def test_response_that_is_not_stored(client, database, mode):
    first, retry = (client.send(f"{mode}secret") for _ in range(2))
    assert (first.status, len(first.body), retry.problem, client.count()) == (201, 18, (410, "gone"), 1)
    query = "SELECT response->'headers', decode(response->>'body', 'base64') FROM idempotency.find_request(%s, %s, 'k')"
    headers, body = database.execute(query, [client.name, "http:v1"]).fetchone()
    assert headers == ["content-type: application/problem+json"] and b"status 201" in body


def test_mismatch_names_the_parts(client, mode):
    def differing(*arguments, **options):
        response = client.send(*arguments, **options)
        assert response.problem == (422, "request_mismatch")
        return json.loads(response.body)["detail"].removeprefix("idempotency key reused with different request: ")

    client.send(f"{mode}default")
    assert differing(f"{mode}default", {"a": 1}) == "the body differs"
    assert differing(f"/probe/{mode}default/2?a", method="PUT") == "the method, path and query differ"


@pytest.mark.once
@pytest.mark.only("flask")
def test_urllib3_retries_409_only_if_told_to(client, database):
    """Checks the advice under "Retrying clients" in docs/http.md."""

    def send(**options):
        url, retry = f"http://127.0.0.1:{client.app.port}/orders", urllib3.Retry(5, allowed_methods=None, **options)
        headers = {"Authorization": f"Bearer {client.name}", "Idempotency-Key": "k"}
        return urllib3.request("POST", url, json=order, headers=headers, retries=retry, timeout=120)

    order = {"item": "insert waits"}
    with paused(database), closing(client.start("/orders", order)):
        waiting_backend(database)
        assert send().status == 409
        with pytest.raises(urllib3.exceptions.MaxRetryError, match="too many 409"):
            send(status_forcelist=[409], status=1, respect_retry_after_header=False)
    assert (send(status_forcelist=[409]).status, client.count()) == (201, 1)


@pytest.mark.only("fastify")
def test_server_frees_the_key_of_a_frozen_process(client, apps, database):
    """Checks the advice on idle_in_transaction_session_timeout in docs/production.md."""
    steps = [("plain", "SET LOCAL idle_in_transaction_session_timeout = 100; " + client.insert("insert waits"))]
    frozen = client.app.process
    with ExitStack() as cleanup:
        with paused(database):
            cleanup.enter_context(closing(client.start(steps=steps)))
            waiting_backend(database)
            frozen.send_signal(signal.SIGSTOP)
            cleanup.callback(frozen.send_signal, signal.SIGCONT)
        client.app = apps("express")
        client.assert_rolled_back()
