"""The payment recipe of docs/payments.md, with Stripe's SDKs and a mock of its API."""

import re
from contextlib import closing

import pytest
from shop import CANNOT_BE_PAID, JOBS, NOT_CHARGED, Customer, counts, result
from stripe_mock import DECLINED, NEEDS_3DS, SLOW, VISA
from support import EXAMPLES, age, paused, receive, until, waiting_backend

UNKNOWN = 409, "outcome_unknown"


def each_package(test):
    return pytest.mark.only(*JOBS)(pytest.mark.once(pytest.mark.direct(test)))


@pytest.fixture
def order(customer):
    return customer.new_orders()[0]


def paid(stripe):
    [intent] = stripe.charges()
    return 201, {"payment": intent}


def assert_final(customer, stripe, order, is_charged):
    """The key keeps its result after Stripe has forgotten it, and a new key pays only an unpaid order."""
    stripe.faults.clear()
    stripe.forget_keys()
    retry = customer.pay(order)
    assert (result(retry), retry.replayed) == (paid(stripe) if is_charged else NOT_CHARGED, True)
    assert len(stripe.charges()) == is_charged
    customer.use(VISA)
    assert result(customer.pay(order, "second")) == (CANNOT_BE_PAID if is_charged else paid(stripe))
    customer.assert_settled()


def test_card_is_charged_once(customer, apps, stripe, order):
    first = customer.pay(order, '"k 1"')
    assert (result(first), first.replayed) == (paid(stripe), False)
    assert customer.pay(order + 1, '"k 1"').problem == (422, "request_mismatch")
    assert customer.send("/payments", {"order": order}, key=None).problem == (400, "invalid_key")
    customer.app = apps("express")
    retry = customer.pay(order, '"k 1"')
    assert (retry.body, retry.replayed, stripe.calls) == (first.body, True, {"create": 1, "confirm": 1})
    query = "SELECT provider_key FROM idempotency.find_attempt(%s, 'charge:v1', 'k 1')"
    [(key,)] = customer.database.execute(query, [customer.name])
    [intent] = stripe.intents.values()
    assert (intent["amount"], list(stripe.keys)) == (500, [key, f"{key}:confirm"])
    names = "operation", "scope", "request_key", "provider_key", "order"
    assert intent["metadata"] == dict(zip(names, ["charge:v1", customer.name, "k 1", key, str(order)], strict=True))
    customer.assert_settled()


@pytest.mark.parametrize("card", [DECLINED, NEEDS_3DS])
@pytest.mark.once
def test_decline_frees_the_order(customer, stripe, order, card):
    customer.use(card)
    assert (result(customer.pay(order)), len(stripe.with_status("canceled"))) == (NOT_CHARGED, 1)
    assert_final(customer, stripe, order, False)


@pytest.mark.once
def test_invalid_order_is_rejected(customer, app, database, stripe, order):
    assert result(Customer(app, database, stripe).pay(order)) == CANNOT_BE_PAID
    bodies = [b"[]", b"null", b"{", {}, *({"order": invalid} for invalid in (None, "one", 2**40, -1))]
    for key, body in enumerate(bodies):
        assert customer.send("/payments", body, key=str(key)).status in (400, 422), body
    assert not stripe.calls
    customer.assert_settled()


def test_concurrent_keys_pay_an_order_once(customer, stripe, order):
    with stripe.stalled("after create") as held:
        connections = [customer.start_payment(order, str(key)) for key in range(3)]
        until(lambda: len(held) == 3)
        assert customer.send("/payments", {"order": order}, key="0").problem == (409, "in_progress")
    assert sorted(receive(connection).status for connection in connections) == [201, 400, 400]
    assert stripe.calls["confirm"] == 1
    customer.assert_settled()


@pytest.mark.once
def test_row_is_committed_before_the_charge(customer, stripe, order):
    with stripe.stalled("before confirm") as held:
        connection = customer.start_payment(order)
        until(lambda: held)
        assert customer.rows("open") == dict.fromkeys(stripe.intents, order)
    assert result(receive(connection)) == paid(stripe)


@each_package
def test_changed_order_is_not_charged(customer, database, connect, stripe, order):
    with connect() as editor:
        editor.execute("SELECT FROM orders WHERE id = %s FOR UPDATE", [order])
        connection = customer.start_payment(order)
        waiting_backend(database, "transactionid")
        editor.execute("UPDATE orders SET cents = 900 WHERE id = %s", [order])
    assert (result(receive(connection)), stripe.calls) == (CANNOT_BE_PAID, {"create": 1})


@pytest.mark.only("flask")
@pytest.mark.once
@pytest.mark.parametrize(("level", "rows"), [("READ COMMITTED", 1), ("REPEATABLE READ", 0), ("SERIALIZABLE", 0)])
def test_only_read_committed_sees_the_row_after_locking_the_order(customer, database, connect, order, level, rows):
    with connect() as editor:
        editor.execute(f"SET TRANSACTION ISOLATION LEVEL {level}; SELECT")
        database.execute("SELECT begin_payment(%s, %s, 'k', %s, %s, 500)", [*[customer.name] * 2, order, customer.name])
        editor.execute("SELECT FROM orders WHERE id = %s FOR UPDATE", [order])
        assert editor.execute("SELECT FROM payments WHERE order_id = %s", [order]).rowcount == rows
    database.execute("DELETE FROM payments WHERE order_id = %s", [order])


@pytest.mark.only("flask")
@pytest.mark.once
def test_order_needs_an_update_policy(customer, database, order):
    begin = "SELECT begin_payment('p', %s, 'k', %s, 'pi', 500)", [customer.name, order]
    with database.transaction(force_rollback=True):
        database.execute("ALTER TABLE orders ENABLE ROW LEVEL SECURITY")
        database.execute("CREATE POLICY reads ON orders FOR SELECT USING (true); SET LOCAL ROLE shop")
        assert database.execute(*begin).rowcount == 0
        database.execute("RESET ROLE; CREATE POLICY locks ON orders FOR UPDATE USING (true) WITH CHECK (false)")
        database.execute("SET LOCAL ROLE shop")
        assert database.execute(*begin).rowcount == 1


@pytest.mark.only("flask")
@pytest.mark.once
@pytest.mark.parametrize(("setting", "used"), [("off", "on"), ("local", "on"), ("remote_apply", "remote_apply")])
def test_row_commits_synchronously(customer, database, order, setting, used):
    with database.transaction(force_rollback=True):
        database.execute(f"SET LOCAL synchronous_commit = {setting}")
        assert database.execute("SELECT begin_payment('p', %s, 'k', %s, 'pi', 500)", [customer.name, order]).rowcount
        assert database.execute("SHOW synchronous_commit").fetchone() == (used,)


@each_package
@pytest.mark.parametrize("fault", ["lost", "429"])
def test_create_without_a_result_frees_the_key(customer, stripe, order, fault):
    stripe.faults["create"] = fault
    assert customer.pay(order).status == 503
    stripe.faults.clear()
    assert (result(customer.pay(order)), len(stripe.intents)) == (paid(stripe), 1)
    customer.assert_settled()


@each_package
@pytest.mark.parametrize(
    ("step", "fault", "is_charged"),
    [
        ("create", "500 after", False),
        ("confirm", "500 before", False),
        ("confirm", "429", False),
        ("confirm", "500 after", True),
        ("confirm", "lost", True),
    ],
)
def test_job_resolves_a_failed_call(customer, stripe, order, step, fault, is_charged):
    stripe.faults[step] = fault
    assert (customer.pay(order).status, customer.pay(order).problem) == (500, UNKNOWN)
    if step == "confirm":
        assert result(customer.pay(order, "early")) == CANNOT_BE_PAID
    assert customer.recover() == {"recovered": 1}
    assert_final(customer, stripe, order, is_charged)


@pytest.mark.once
def test_400_for_a_reused_key_is_not_a_decline(customer, stripe, order):
    with stripe.stalled("before confirm") as held:
        connection = customer.start_payment(order)
        until(lambda: held)
        [intent], [key] = stripe.intents, stripe.keys
        stripe.run_once("confirm", intent, {"receipt_email": "ada@example.com"}, f"{key}:confirm", None)
    assert (receive(connection).status, customer.pay(order).problem) == (500, UNKNOWN)
    assert customer.rows("open") == stripe.charges() == {intent: order}


@each_package
def test_order_stays_reserved_until_the_status_is_final(customer, stripe):
    processing, declined = customer.new_orders(2)
    stripe.faults["cancel"] = "500 before"
    for order, card in (processing, SLOW), (declined, DECLINED):
        customer.use(card)
        assert (customer.pay(order).status, customer.pay(order).problem) == (503, UNKNOWN)
    assert customer.recover() == {"not_yet": 2}
    assert customer.pay_all([processing, declined], "early-{}") == {400: 2}
    stripe.faults.clear()
    [intent] = stripe.with_status("processing").values()
    intent["status"] = "succeeded"
    assert customer.recover() == {"recovered": 2}
    assert [result(customer.pay(order)) for order in (processing, declined)] == [paid(stripe), NOT_CHARGED]
    customer.assert_settled()


@each_package
@pytest.mark.parametrize(
    ("card", "point", "is_charged"),
    [
        (VISA, "before create", False),
        (VISA, "after create", False),
        (VISA, "before confirm", False),
        (VISA, "after confirm", True),
        (DECLINED, "after confirm", False),
        (DECLINED, "before cancel", False),
        (DECLINED, "after cancel", False),
    ],
)
def test_frozen_handler_resumes_after_the_verdict(customer, stripe, order, card, point, is_charged):
    customer.use(card)
    with stripe.stalled(point, limit=1) as held:
        frozen = customer.start_payment(order)
        until(lambda: held)
        assert customer.recover() == {"recovered": 1}
        stripe.forget_keys()
    assert (receive(frozen).status == 201) == is_charged
    assert_final(customer, stripe, order, is_charged)


@each_package
def test_handler_freezes_before_it_responds(customer, database, stripe, order):
    with stripe.stalled("after confirm") as held:
        frozen = customer.start_payment(order)
        until(lambda: held)
        database.execute("SELECT finish_payment(%s, 'succeeded')", list(stripe.intents))  # As the handler does next.
        assert customer.recover() == {"recovered": 1}
    receive(frozen)
    assert_final(customer, stripe, order, True)


def start_job_on_a_frozen_handler(customer, is_waiting):
    """The handler can renew its lease before the job lists it."""

    def start():
        age(customer, "2 minutes")
        job = customer.start_job()
        until(lambda: is_waiting() or job.poll() is not None)
        if job.poll() is None:
            return job
        assert "recovered" not in counts(job)

    return until(start)


@each_package
def test_handler_charges_before_the_job_cancels(customer, stripe, order):
    with stripe.stalled("before cancel") as canceling:
        with stripe.stalled("before confirm") as held:
            frozen = customer.start_payment(order)
            until(lambda: held)
            job = start_job_on_a_frozen_handler(customer, lambda: canceling)
        assert result(receive(frozen)) == paid(stripe)
    assert counts(job) == {"not_yet": 1}
    assert_final(customer, stripe, order, True)


@each_package
def test_handler_charges_before_the_job_writes_its_row(customer, database, stripe, order):
    is_waiting = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    with paused(database):
        with stripe.stalled("after create") as held:
            frozen = customer.start_payment(order)
            until(lambda: held)
            job = start_job_on_a_frozen_handler(customer, lambda: database.execute(is_waiting).rowcount)
        until(lambda: customer.rows("paid"))
    assert (counts(job), result(receive(frozen))) == ({"failed": 1}, paid(stripe))
    assert_final(customer, stripe, order, True)


@pytest.mark.only("flask")
@pytest.mark.once
@pytest.mark.direct
def test_scheduled_jobs_do_not_overlap(customer, database, stripe, order, tmp_path):
    page = (EXAMPLES.parents[1] / "docs/recovery.md").read_text()
    [prefix] = re.findall(r'^JOB="(flock .*) venv/bin/python -m payments.recover"\n\* .* && \$JOB$', page, re.MULTILINE)
    prefix = prefix.replace("recover.lock", str(tmp_path / "lock")).split()
    stripe.faults["confirm"] = "lost"
    customer.pay(order), customer.pay(order)
    age(customer, "2 minutes")
    last_success = "SELECT succeeded_at FROM recovery_jobs"
    before = database.execute(last_success).fetchone()
    with stripe.stalled("after retrieve", limit=1) as held:
        first = customer.start_job(*prefix)
        until(lambda: held)
        with closing(customer.start_job(*prefix).stdout) as second:
            assert second.read() == ""
        assert database.execute(last_success).fetchone() == before
    assert (counts(first), stripe.calls["retrieve"]) == ({"recovered": 1}, 1)
    assert database.execute(last_success).fetchone() > before


@pytest.mark.only("flask")
@pytest.mark.once
def test_manual_lists_the_keys_of_an_order(customer, database, stripe, order):
    customer.use(DECLINED)
    customer.pay(order, "first")
    customer.use(SLOW)
    customer.pay(order, "second"), customer.pay(order, "second")
    page = (EXAMPLES.parents[1] / "docs/payments.md").read_text()
    [query] = re.findall(r"```pgsql\n(SELECT .*?)```", page, re.DOTALL)
    with database.transaction():
        database.execute("SET LOCAL ROLE jobs")
        rows = database.execute(query.replace("= 7", f"= {order}")).fetchall()
    first, second = stripe.intents
    assert sorted(rows) == [("first", first, "freed", "completed"), ("second", second, "open", "unknown")]


def test_attempt_in_a_transactional_route_is_rejected(client):
    assert client.send(then=[("attempt", "")]).problem == (500, "in_transaction")
    client.assert_rolled_back()
