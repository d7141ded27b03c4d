"""The options and errors that both modes share."""

import json
import signal
from contextlib import ExitStack, closing

import pytest
import urllib3
from support import paused, waiting_backend

OTHER_HEADER = "X-Idempotency-Key"
BINARY_BODY_PREFIX, BINARY_BODY_LENGTH = b"\0\xff", 18
INVALID_KEY = 400, "invalid_key"
OUTCOME_UNKNOWN = 409, "outcome_unknown"
GONE = 410, "gone"
REQUEST_MISMATCH = 422, "request_mismatch"


@pytest.mark.once
def test_key_in_another_header(client, mode):
    first, retry = (client.send(f"{mode}header", key_header=OTHER_HEADER) for _ in range(2))
    assert not first.replayed
    assert retry.replayed
    assert client.count() == 1


@pytest.mark.once
def test_invalid_key_names_the_other_header(client, mode):
    response = client.send(f"{mode}header", key_header=OTHER_HEADER, key="a,b")
    assert response.problem == INVALID_KEY
    assert OTHER_HEADER.encode() in response.body
    assert client.count() == 0


@pytest.mark.once
def test_other_header_replaces_the_default_header(client, mode):
    client.send(f"{mode}header", key_header=OTHER_HEADER)
    with_default_header = client.send(f"{mode}header")
    assert not with_default_header.replayed
    assert client.count() == 2


@pytest.mark.once
def test_key_from_the_request(client, mode):
    path_with_key = f"/probe/{mode}query/1?key=a,b"
    first = client.send(path_with_key, key=None)
    retry_with_a_header = client.send(path_with_key, key="other")
    assert not first.replayed
    assert retry_with_a_header.replayed
    assert client.count() == 1


@pytest.mark.once
def test_key_from_the_request_does_not_fall_back_to_the_header(client, mode):
    first, retry = (client.send(f"{mode}query", key="k") for _ in range(2))
    assert not first.replayed
    assert not retry.replayed
    assert client.count() == 2


def respond_with_a_failure(client, variant):
    """The route's option recognizes the failure by its header. The client still gets the handler's response."""
    response = client.send(variant, status=200, headers={"X-Failed": "1"})
    assert response.status == 200
    assert response.body.startswith(BINARY_BODY_PREFIX)


def test_response_that_reports_a_failure_rolls_back_the_transaction(client):
    respond_with_a_failure(client, "failure")
    client.assert_rolled_back("failure")


def test_response_that_reports_a_failure_leaves_the_attempt_unknown(client):
    respond_with_a_failure(client, "attempt_failure")
    assert client.retry("attempt_failure").problem == OUTCOME_UNKNOWN
    assert client.count() == 1


def test_failed_commit_of_the_application_is_not_stored(client):
    assert client.send("attempt_default", then=[("commit", client.insert("commit fails 23505"))]).status == 500
    assert client.retry("attempt_default").problem == OUTCOME_UNKNOWN


def test_response_that_is_not_stored(client, database, mode):
    first, retry = (client.send(f"{mode}secret") for _ in range(2))
    assert first.status == 201
    assert len(first.body) == BINARY_BODY_LENGTH
    assert retry.problem == GONE
    assert client.count() == 1
    query = "SELECT response->'headers', decode(response->>'body', 'base64') FROM idempotency.find_request(%s, %s, 'k')"
    stored_headers, stored_body = database.execute(query, [client.name, "http:v1"]).fetchone()
    assert stored_headers == ["content-type: application/problem+json"]
    assert b"status 201" in stored_body


@pytest.mark.parametrize(
    ("path", "change", "difference"),
    [
        pytest.param("1", {"data": {"a": 1}}, "the body differs", id="one_part"),
        pytest.param("2?a", {"method": "PUT"}, "the method, path and query differ", id="three_parts"),
    ],
)
def test_mismatch_names_the_parts(client, mode, path, change, difference):
    client.send(f"/probe/{mode}default/1")
    changed = client.send(f"/probe/{mode}default/{path}", **change)
    assert changed.problem == REQUEST_MISMATCH
    assert json.loads(changed.body)["detail"] == f"idempotency key reused with different request: {difference}"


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
    assert send(status_forcelist=[409]).status == 201
    assert client.count() == 1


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
