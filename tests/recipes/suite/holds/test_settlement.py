"""hold and settle, called by webapp with only the privileges that the files grant."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from faults import count, overlap, trigger, until, value, waiting
from holding import LEVELS, age_records, balance, expire, hold, isolate, row_versions, settle, sweep, top_up
from pg_idempotency.errors import classify
from prepaid import as_role, login
from psycopg import errors

UNAFFORDABLE = 1001


def test_cost_replaces_the_estimate(app):
    for cost in 0, 110, 220, 330, 340:  # The last one empties the account.
        before, hold_id = balance(app), hold(app)
        assert balance(app) == before - 220
        assert settle(app, hold_id, cost) is True
        assert balance(app) == before - cost


@pytest.mark.parametrize("cost", [330, UNAFFORDABLE])
def test_repeated_settlement_changes_nothing(admin, app, cost):
    hold_id = hold(app)
    settle(app, hold_id, cost)
    top_up(app, 5000)
    age_records(admin)
    admin.execute("CALL idempotency.purge_idempotency()")
    assert count(admin, "idempotency.request_result") == 0

    before = row_versions(admin)
    assert settle(app, hold_id, cost) is False
    for other_cost in 0, cost + 1:
        with pytest.raises(errors.InvalidParameterValue, match="another cost"):
            settle(app, hold_id, other_cost)
    assert row_versions(admin) == before


def test_invalid_calls_change_nothing(admin, app):
    hold_id, before = hold(app), row_versions(admin)
    for call, message in (
        (f"settle(1, '{hold_id}', -1)", "zero or more"),
        (f"settle(1, '{hold_id}', NULL)", "zero or more"),
        (f"settle(2, '{hold_id}', 0)", "no such hold"),
        ("settle(1, 'unknown', 0)", "no such hold"),
        ("hold(1, 0)", "domain credits"),
        ("hold(1, -5)", "domain credits"),
        ("hold(1, NULL)", "positive"),
        ("hold(1, 781)", "insufficient balance"),
        (f"refund(1, '{hold_id}')", "no such purchase"),
    ):
        with pytest.raises(errors.DatabaseError, match=message) as raised:
            app.execute(f"SELECT {call}")
        assert 400 <= classify(raised.value).http_status < 500
    assert row_versions(admin) == before


def test_unaffordable_cost_keeps_the_credits_held(admin, app):
    assert settle(app, hold(app), UNAFFORDABLE) is True
    assert value(app, "SELECT is_unpaid FROM hold") is True
    expire(admin)
    sweep()
    assert balance(app) == 780


def test_next_hold_pays_the_debts_or_fails(app):
    for hold_id in [hold(app), hold(app)]:
        settle(app, hold_id, UNAFFORDABLE)
    top_up(app, 2 * UNAFFORDABLE - 1000)  # This covers the debts, but no estimate.
    before = balance(app)
    with pytest.raises(errors.RaiseException, match="insufficient balance"):
        hold(app, 1)
    assert balance(app) == before

    top_up(app, 50)
    for remaining in 40, 30:
        hold(app, 10)
        assert balance(app) == remaining


def test_debt_blocks_neither_purchases_nor_other_customers(app):
    settle(app, hold(app), UNAFFORDABLE)
    app.execute("""SELECT idempotency.run_once('1', 'purchase:v1', 'k', '{"amount": 780}', 'purchase(jsonb)')""")
    hold(app, 100, buyer=2)
    assert balance(app, 1) == 0
    assert balance(app, 2) == 900


def test_other_exception_is_not_a_debt(admin, app):
    hold_id = hold(app)
    with trigger(admin, "ledger", "RAISE 'the books are closed'"), pytest.raises(errors.RaiseException, match="closed"):
        settle(app, hold_id, 110)
    assert settle(app, hold_id, 110) is True
    assert balance(app) == 890


def test_equal_holds_are_separate(app):
    first = hold(app)
    settle(app, first, 0)
    assert hold(app) != first
    assert balance(app) == 780


def test_late_settlement_charges_once(admin, app):
    hold_id = hold(app)
    expire(admin)
    sweep()
    assert balance(app) == 1000
    assert settle(app, hold_id, 330) is True
    assert settle(app, hold_id, 330) is False
    assert balance(app) == 670


def test_late_debt_is_paid_whole(admin, app):
    hold_id = hold(app)
    expire(admin)
    sweep()
    settle(app, hold_id, UNAFFORDABLE)
    top_up(app, 100)
    hold(app, 10)
    assert balance(app) == 1100 - UNAFFORDABLE - 10


def test_retry_of_a_reservation(app):
    """As in transaction mode. The debt makes settle catch an error inside the reservation."""
    for _ in range(2):
        with app.transaction():
            if value(app, "SELECT state FROM idempotency.reserve_request('1', 'http:v1', 'k', '{}')") == "acquired":
                settle(app, hold(app), 330)
                settle(app, hold(app), UNAFFORDABLE)
                app.execute("SELECT idempotency.complete_request('{}')")
    assert balance(app) == 1000 - 330 - 220


def test_calls_commit_with_an_attempt(app):
    with app.transaction():
        token = value(app, "SELECT token FROM idempotency.begin_attempt('1', 'generate:v1', 'k', '{}')")
        hold_id = hold(app)
    for _ in range(2):
        with app.transaction():
            app.execute("SELECT idempotency.complete_attempt('1', 'generate:v1', 'k', %s, '{}')", [token])
            settle(app, hold_id, 330)
    assert balance(app) == 670


def race(admin, level, first, second):
    """Returns the result of `second`, which waits for `first`. Above READ COMMITTED, it fails and is retried."""
    future = overlap(admin, lambda one: first(as_role(one)), lambda other: second(as_role(other)))
    if level == "read committed":
        return future.result()
    assert isinstance(future.exception(), errors.SerializationFailure)
    with login() as retry:
        return second(retry)


def test_concurrent_duplicate(admin, app, monkeypatch):
    for level in LEVELS:
        isolate(monkeypatch, level)
        before, hold_id = balance(app), hold(app)

        def settlement(connection, hold_id=hold_id):
            return settle(connection, hold_id, 110)

        assert race(admin, level, settlement, settlement) is False
        assert balance(app) == before - 110


def test_concurrent_settlement_with_another_cost(admin, app):
    """A cost of 0 books no usage, so the ledger's primary key cannot decide."""
    hold_id = hold(app)
    with pytest.raises(errors.InvalidParameterValue, match="another cost"):
        race(admin, "read committed", lambda one: settle(one, hold_id, 0), lambda other: settle(other, hold_id, 9))
    assert balance(app) == 1000


def test_concurrent_holds_pay_a_debt_once(admin, app, monkeypatch):
    for level in LEVELS:
        isolate(monkeypatch, level)
        before = balance(app)
        settle(app, hold(app), UNAFFORDABLE)
        top_up(app, UNAFFORDABLE)
        race(admin, level, lambda one: hold(one, 10), lambda other: hold(other, 20))
        assert balance(app) == before - 30


@pytest.mark.parametrize("edition", ["sql_edition"])
def test_two_settlements_deadlock_with_a_duplicate(admin, app):
    """As reference.md says. Retries then charge each cost once."""
    first, second = hold(app), hold(app)
    with login() as other, ThreadPoolExecutor() as threads:
        app.execute("BEGIN")
        settle(app, first, 10)
        duplicate = threads.submit(settle, other, second, 20)
        until(lambda: waiting(admin))
        failures = [threads.submit(settle, app, second, 20).exception()]
        app.execute("COMMIT")
        failures.append(duplicate.exception())
    assert [type(failure) for failure in failures if failure] == [errors.DeadlockDetected]
    settle(app, first, 10)
    settle(app, second, 20)
    assert balance(app) == 970
