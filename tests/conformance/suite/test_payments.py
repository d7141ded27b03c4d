"""The handler of docs/payments.md, with Stripe's SDKs and a mock of its API."""

import re
from contextlib import closing

import pytest
from shop import CANNOT_BE_PAID, UNKNOWN, Customer, assert_final, each_package, not_charged, paid, result
from stripe_mock import DECLINED, NEEDS_3DS, RESTRICTED, SLOW, SOFT_DECLINED
from support import EXAMPLES, HERE, App, receive, until, waiting_backend

PAGE = (EXAMPLES.parents[1] / "docs/payments.md").read_text()
LOCK_ORDER = "SELECT FROM orders WHERE id = %s " + re.search(r"Lock it with\s+`(.*?)`", PAGE)[1]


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


@pytest.mark.parametrize(
    ("card", "reason"),
    [(DECLINED, "card_declined"), (NEEDS_3DS, "authentication_required"), (SOFT_DECLINED, "authentication_required")],
)
@pytest.mark.once
def test_decline_frees_the_order(customer, stripe, order, card, reason):
    customer.use(card)
    assert (result(customer.pay(order)), len(stripe.with_status("canceled"))) == (not_charged(reason), 1)
    assert_final(customer, stripe, order, False, reason)


@each_package
def test_restricted_card_looks_like_any_declined_card(customer, order):
    customer.use(RESTRICTED)
    assert result(customer.pay(order)) == not_charged("card_declined")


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
        editor.execute(LOCK_ORDER, [order])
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
        editor.execute(LOCK_ORDER, [order])
        assert editor.execute("SELECT FROM payments WHERE order_id = %s", [order]).rowcount == rows
    database.execute("DELETE FROM payments WHERE order_id = %s", [order])


@pytest.mark.only("flask")
@pytest.mark.once
def test_lock_on_the_order_does_not_wait_for_a_row_that_refers_to_it(database, connect, order):
    """If it did, two transactions that each insert such a row before they lock the order would deadlock."""
    with connect() as other, other.transaction(force_rollback=True):
        other.execute("INSERT INTO payment_outbox VALUES ('pi', %s)", [order])
        assert database.execute(f"{LOCK_ORDER} NOWAIT", [order]).rowcount == 1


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
@pytest.mark.parametrize("fault", ["lost", "truncated", "429"])
def test_create_without_a_result_frees_the_key(customer, stripe, order, fault):
    stripe.faults["create"] = fault
    assert customer.pay(order).status == 503
    stripe.faults.clear()
    assert (result(customer.pay(order)), len(stripe.intents)) == (paid(stripe), 1)
    customer.assert_settled()


@each_package
@pytest.mark.parametrize(
    ("fault", "reason"), [("400", "resource_missing"), ("402", "expired_card"), ("404", "rejected")]
)
def test_rejected_create_is_final(customer, app, stripe, order, fault, reason):
    stripe.faults["create"] = fault
    assert result(customer.pay(order)) == not_charged(reason)
    assert f"Stripe rejected the payment of order {order}: " in app.output()
    assert_final(customer, stripe, order, False, reason)


@each_package
@pytest.mark.parametrize("fault", ["429", "500 before", "500 after", "lost"])
def test_handler_settles_a_failed_confirmation(customer, stripe, order, fault):
    stripe.faults["confirm"], is_charged = fault, fault in ("500 after", "lost")
    assert customer.pay(order).status == (201 if is_charged else 402)
    assert_final(customer, stripe, order, is_charged)


@each_package
@pytest.mark.parametrize(
    ("fault", "reason"),
    [("400", "resource_missing"), ("402", "expired_card"), ("403", "rejected"), ("404", "rejected")],
)
def test_rejected_confirmation_reports_its_reason(customer, stripe, order, fault, reason):
    stripe.faults["confirm"] = fault
    assert (result(customer.pay(order)), len(stripe.with_status("canceled"))) == (not_charged(reason), 1)
    assert_final(customer, stripe, order, False, reason)


@each_package
def test_confirmation_of_a_canceled_intent_is_an_interruption(customer, stripe, order):
    """The job has canceled the intent of a frozen handler, which resumes before the job records its verdict."""
    with stripe.stalled("before confirm") as held:
        connection = customer.start_payment(order)
        until(lambda: held)
        stripe.cancel(*stripe.intents.values(), {})
    assert result(receive(connection)) == not_charged("interrupted")


@pytest.mark.once
def test_status_of_a_failed_lookup_is_not_stored(customer, stripe, order):
    stripe.faults = {"confirm": "500 after", "retrieve": "429"}
    assert (customer.pay(order).status, customer.pay(order).problem) == (500, UNKNOWN)
    assert (customer.rows("open"), customer.messages()) == (stripe.charges(), {})


@pytest.mark.once
@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "calls"),
    [
        pytest.param("django_atomic", {}, marks=pytest.mark.only("django")),
        pytest.param("django_manual", {"create": 1}, marks=pytest.mark.only("django")),
        pytest.param("fastapi", {"create": 1}, marks=pytest.mark.only("fastapi")),
    ],
)
def test_route_in_a_transaction_charges_nothing(database, stripe, name, calls):
    module = f"{name.partition('_')[0]}_payment"
    with closing(App(name, module, HERE / "apps/uncommitted", **stripe.environment)) as app:
        customer = Customer(app, database, stripe)
        status = customer.pay(*customer.new_orders()).status
    # The recovery job of a later test would find it.
    database.execute("DELETE FROM idempotency.idempotency_record WHERE scope = %s", [customer.name])
    assert (status, stripe.calls) == (500, calls)


@pytest.mark.only("flask")
@pytest.mark.once
def test_delivered_message_is_not_written_again(customer, database, stripe, order):
    customer.pay(order)
    assert database.execute("DELETE FROM payment_outbox WHERE order_id = %s", [order]).rowcount == 1
    database.execute("SELECT finish_payment(%s, 'succeeded')", list(stripe.intents))  # As a resumed handler does.
    assert not customer.messages()


@pytest.mark.once
def test_400_for_a_reused_key_is_not_a_decline(customer, stripe, order):
    with stripe.stalled("before confirm") as held:
        connection = customer.start_payment(order)
        until(lambda: held)
        [intent], [key] = stripe.intents, stripe.keys
        stripe.run_once("confirm", intent, {"receipt_email": "ada@example.com"}, f"{key}:confirm", None)
    assert result(receive(connection)) == paid(stripe)
    customer.assert_settled()


@pytest.mark.only("flask")
@pytest.mark.once
def test_manual_lists_the_keys_of_an_order(customer, database, stripe, order):
    customer.use(DECLINED)
    customer.pay(order, "first")
    customer.use(SLOW)
    customer.pay(order, "second"), customer.pay(order, "second")
    [query] = re.findall(r"```pgsql\n(SELECT .*?)```", PAGE, re.DOTALL)
    with database.transaction():
        database.execute("SET LOCAL ROLE jobs")
        rows = database.execute(query.replace("= 7", f"= {order}")).fetchall()
    first, second = stripe.intents
    assert sorted(rows) == [("first", first, "freed", "completed"), ("second", second, "open", "unknown")]


def test_attempt_in_a_transactional_route_is_rejected(client):
    assert client.send(then=[("attempt", "")]).problem == (500, "in_transaction")
    client.assert_rolled_back()
