"""docs/recovery.md: the runbook, on the tables of examples/http."""

import psycopg
import pytest
from faults import expire_leases, value
from manual import ROOT, STATEMENT, blocks, run

KEY = "'ada', 'charge:v1', 'k-1'"
BEGIN = f"SELECT token, provider_key FROM idempotency.begin_attempt({KEY}, '1') \\gset"
FAIL = f"SELECT idempotency.fail_attempt({KEY}, :'token')"
UNKNOWN = f"SELECT idempotency.mark_attempt_unknown({KEY}, :'token')"
VERDICT = f"SELECT idempotency.reconcile_attempt({KEY}, 'retry', 'not found')"
STUCK = {
    "expired": [],
    "failed": [FAIL],
    "unknown": [UNKNOWN],
    "run_again": [UNKNOWN, VERDICT],
    "new_provider_key": [UNKNOWN, VERDICT.replace(")", ", new_provider_key => true)")],
}
[TRIES] = blocks("recovery.md", "Start from an order", "pgsql")
NOT_CHARGED, CHARGED = STATEMENT.findall(blocks("recovery.md", "The order is stuck", "pgsql")[0])


@pytest.fixture
def first_try(database):
    database.execute((ROOT / "examples/http/schema.sql").read_text())
    database.execute("INSERT INTO orders (id, customer, item) VALUES (7, 'ada', 'book')")
    variables = run(database, [BEGIN])
    assert value(database, f"SELECT begin_payment('{variables['provider_key']}', 7, 'ada')")
    return variables


def second_key_may_pay(database):
    begin = "idempotency.begin_attempt('ada', 'charge:v1', 'k-2', '2', token => md5('')::uuid)"
    return value(database, f"SELECT begin_payment('{value(database, f'SELECT provider_key FROM {begin}')}', 7, 'ada')")


def tries(database):
    return {row.request_key: row._asdict() for row in database.execute(TRIES)}


@pytest.mark.parametrize("is_charged", [False, True])
@pytest.mark.parametrize("state", STUCK)
def test_a_verdict_ends_a_stuck_order(database, first_try, state, is_charged):
    run(database, STUCK[state], first_try)
    if state == "expired":
        expire_leases(database)
    assert not second_key_may_pay(database)
    run(database, [CHARGED if is_charged else NOT_CHARGED], tries(database)["k-1"])
    assert tries(database)["k-1"]["charge"] == ("ch_1" if is_charged else None)
    assert second_key_may_pay(database) != is_charged


@pytest.mark.parametrize("verdict", [NOT_CHARGED, CHARGED], ids=["not_charged", "charged"])
def test_a_verdict_fails_after_a_retry(database, first_try, verdict):
    run(database, [FAIL], first_try)
    seen = tries(database)["k-1"]
    run(database, [BEGIN, FAIL])
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        run(database, [verdict], seen)
    assert (tries(database)["k-1"]["charge"], second_key_may_pay(database)) == (None, False)


def test_both_tries_of_a_double_charge_are_listed(database, first_try):
    run(database, [f"SELECT idempotency.release_attempt({KEY}, :'token', 'not performed')"], first_try)
    assert second_key_may_pay(database)
    found = tries(database)
    assert {key: row["freed"] for key, row in found.items()} == {"k-1": True, "k-2": False}
    assert found["k-1"]["provider_key"] == first_try["provider_key"] != found["k-2"]["provider_key"]
