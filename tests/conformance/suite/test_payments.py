"""The example's route that calls a provider. The class Provider explains the amounts."""

import json

import pytest
from support import Client, expire_leases, receive, until

TAKEN = 409, {"error": "the order cannot be paid"}


@pytest.fixture
def order(client):
    return client.new_orders()[0]


def result(response):
    return response.status, json.loads(response.body)


def cancel(client, order):
    client.database.execute("UPDATE orders SET canceled = true WHERE id = %s", [order])


@pytest.mark.parametrize(("cents", "status", "payments"), [(100, 201, 1), (402, 402, 0)])
def test_provider_is_called_once(client, apps, provider, order, cents, status, payments):
    first, retry = (client.pay(order, cents) for _ in range(2))
    assert (first.status, first.replayed, retry.status, retry.replayed) == (status, False, status, True)
    assert retry.body == first.body
    assert client.pay(order, 1).problem == (422, "request_mismatch")
    assert client.pay(order, 1, key=None).problem == (400, "invalid_key")
    client.app = apps("express")
    assert client.pay(order, cents).replayed
    assert (len(provider.calls), len(client.charges())) == (1, payments)


def test_lost_provider_response(client, provider, database, order):
    assert client.pay(order, 500).status == 500
    abandon = "SELECT state FROM idempotency.abandon_request(%s, 'charge:v1', 'k')"
    with database.transaction(force_rollback=True):
        assert database.execute(abandon, [client.name]).fetchone() == ("unknown",)
    assert result(client.pay(order, key="second")) == TAKEN
    # The retry finds the charge, so it skips the check that would now fail.
    cancel(client, order)
    assert result(client.pay(order, 500)) == (201, {"charge": f"ch_{provider.calls[0]}"})
    assert (len(provider.calls), client.charges()) == (1, provider.charges)


@pytest.mark.parametrize(("cents", "status"), [(503, 201), (502, 402)], ids=["not received", "declined"])
def test_retry_without_an_earlier_charge_calls_the_provider_again(client, provider, order, cents, status):
    responses = [client.pay(order, cents) for _ in range(3)]
    assert [(each.status, each.replayed) for each in responses] == [(500, False), (status, False), (status, True)]
    assert provider.calls == [provider.calls[0]] * 2
    assert (client.charges(), client.count("payments")) == (provider.charges, 1)


def test_retry_without_an_earlier_charge_repeats_the_checks(client, provider, order):
    assert client.pay(order, 503).status == 500
    cancel(client, order)
    assert client.pay(order, 503).problem == (409, "outcome_unknown")
    assert (client.state("charge:v1"), len(provider.calls)) == ("unknown", 1)


def test_first_run_resumes_after_the_verdict_retry(client, provider, database, order):
    provider.responding.clear()
    frozen = client.start("/payments", {"order": order, "cents": 100})
    until(lambda: provider.calls)
    verdict = "SELECT idempotency.reconcile_attempt(%s, 'charge:v1', 'k', 'retry', 'not at the provider')"
    with database.transaction():
        expire_leases(client)
        database.execute(verdict, [client.name])
    provider.responding.set()
    receive(frozen)
    assert client.pay(order).status == 500
    assert result(client.pay(order)) == (201, {"charge": f"ch_{provider.calls[0]}"})
    assert (len(provider.calls), client.charges()) == (1, provider.charges)


def test_attempt_is_committed_during_the_call(client, provider, database, order):
    provider.responding.clear()
    first = client.start("/payments", {"order": order, "cents": 100})
    until(lambda: provider.calls)
    assert client.state("charge:v1") == "in_progress"
    query = "SELECT provider_key, request_key FROM payments WHERE order_id = %s"
    assert database.execute(query, [order]).fetchall() == [(provider.calls[0], "k")]
    assert client.pay(order).problem == (409, "in_progress")
    assert result(client.pay(order, key="second")) == TAKEN
    provider.responding.set()
    assert (receive(first).status, len(provider.calls)) == (201, 1)


def test_second_key_pays_only_after_a_decline(client, app, database, provider, order):
    assert result(Client(app, database).pay(order)) == TAKEN
    assert [client.pay(order, cents, key=str(cents)).status for cents in (402, -1, 100)] == [402, 402, 201]
    assert result(client.pay(order, key="third")) == TAKEN
    assert (len(provider.calls), client.charges()) == (3, provider.charges)


def test_concurrent_keys_pay_an_order_once(client, provider, order):
    connections = [client.start("/payments", {"order": order, "cents": 100}, key=str(key)) for key in range(4)]
    assert sorted(receive(connection).status for connection in connections) == [201, 409, 409, 409]
    assert (len(provider.calls), client.charges()) == (1, provider.charges)


def test_attempt_in_a_transactional_route_is_rejected(client):
    assert client.send(then=[("attempt", "")]).problem == (500, "in_transaction")
    client.assert_rolled_back()
