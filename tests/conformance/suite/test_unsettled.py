"""A repeatable route after a run that may have acted: only the provider's refusal may end the key."""

import pytest

pytestmark = pytest.mark.attempt

ROUTE = "attempt_repeatable"
UNKNOWN = 409, "outcome_unknown"
NOT_PERFORMED, RESPONDED = [("not_performed", "")], [("provider_responded", "")]


def run(client, **plan):
    """Returns the status, and what the handler saw."""
    response = client.retry(ROUTE, **plan)
    return response.status, response.headers["X-May-Have-Acted"]


def test_own_refusal_leaves_the_key_unknown(client):
    plans = [
        {"status": 409},
        {"raises": 404},
        {"status": 400, "body": "stream"},
        {"status": 429, "then": NOT_PERFORMED},
    ]
    for key, plan in enumerate(plans):
        assert run(client, key=str(key), status=502) == (502, "false")
        assert client.retry(ROUTE, key=str(key), **plan).problem == UNKNOWN, plan
        assert client.state("repeat:v1", str(key)) == "unknown"
        assert client.send(ROUTE, key=str(key)).problem == UNKNOWN
    assert client.count() == 2 * len(plans)


def test_decline_is_stored(client):
    assert run(client, status=502) == (502, "false")
    assert run(client, status=402, then=RESPONDED) == (402, "true")
    retry = client.send(ROUTE)
    assert (retry.status, retry.replayed, client.count()) == (402, True, 2)


def test_own_refusal_is_stored_if_no_run_has_acted(client):
    assert [run(client, status=503, then=NOT_PERFORMED) for _ in range(2)] == [(503, "false")] * 2
    assert run(client, status=409) == (409, "false")
    assert client.send(ROUTE).replayed


def test_only_a_verdict_settles_an_earlier_run(client, database):
    assert run(client, status=502) == (502, "false")
    assert run(client, status=503, then=NOT_PERFORMED) == (503, "true")
    assert run(client, status=408) == (408, "true")
    assert client.retry(ROUTE, status=409).problem == UNKNOWN
    database.execute("SELECT idempotency.reconcile_attempt(%s, 'repeat:v1', 'k', 'retry', 'checked')", [client.name])
    assert run(client, status=409) == (409, "false")
    assert client.send(ROUTE).replayed
