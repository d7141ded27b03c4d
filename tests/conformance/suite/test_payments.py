"""Routes that call a provider."""

import pytest
from support import receive, until


@pytest.mark.parametrize(("cents", "status", "payments"), [(100, 201, 1), (402, 402, 0)])
def test_provider_is_called_once(client, apps, provider, cents, status, payments):
    first, retry = (client.send("/payments", {"cents": cents}) for _ in range(2))
    assert (first.status, first.replayed, retry.status, retry.replayed) == (status, False, status, True)
    assert retry.body == first.body
    assert client.send("/payments", {"cents": 1}).problem == (422, "request_mismatch")
    assert client.send("/payments", {"cents": 1}, key=None).problem == (400, "invalid_key")
    client.app = apps("express")
    assert client.send("/payments", {"cents": cents}).replayed
    assert (len(provider.calls), client.count("payments")) == (1, payments)


def test_lost_provider_response(client, provider, database):
    assert client.send("/payments", {"cents": 500}).status == 500
    cancel = "SELECT state FROM idempotency.abandon_request(%s, 'charge:v1', 'k')"
    with database.transaction(force_rollback=True):
        assert database.execute(cancel, [client.name]).fetchone() == ("unknown",)
    assert client.send("/payments", {"cents": 500}).status == 201
    assert (len(provider.calls), len(set(provider.calls)), client.count("payments")) == (2, 1, 1)


def test_attempt_is_committed_during_the_call(client, provider, database):
    provider.responding.clear()
    first = client.start("/payments", {"cents": 100})
    until(lambda: provider.calls)
    find = "SELECT state FROM idempotency.find_attempt(%s, 'charge:v1', 'k')"
    assert database.execute(find, [client.name]).fetchone() == ("in_progress",)
    assert client.send("/payments", {"cents": 100}).problem == (409, "in_progress")
    provider.responding.set()
    assert (receive(first).status, len(provider.calls)) == (201, 1)


def test_attempt_in_a_transactional_route_is_rejected(client):
    assert client.send(then=[("attempt", "")]).problem == (500, "in_transaction")
    client.assert_rolled_back()
