"""The recovery job of docs/payments.md, with failed and frozen handlers."""

import re
from contextlib import closing
from datetime import timedelta

import pytest
from shop import CANNOT_BE_PAID, UNKNOWN, assert_final, counts, each_package, not_charged, paid, result
from stripe_mock import DECLINED, SLOW, VISA
from support import EXAMPLES, age, attention, paused, receive, until

LAST_SUCCESS = "SELECT succeeded_at FROM recovery_jobs"


def leave_unknown(customer, order, **faults):
    """The handler cannot look up the intent either."""
    customer.stripe.faults = faults | {"retrieve": "429"}
    assert (customer.pay(order).status, customer.pay(order).problem) == (500, UNKNOWN)
    customer.stripe.faults.clear()


@each_package
def test_job_resolves_failed_calls(customer, stripe):
    uncreated, (unconfirmed, charged) = customer.new_orders(3), customer.new_orders(2)
    for order, fault in zip(uncreated, ["401", "403", "500 after"], strict=True):
        leave_unknown(customer, order, create=fault)
    leave_unknown(customer, unconfirmed, confirm="500 before")
    leave_unknown(customer, charged, confirm="500 after")
    assert (result(customer.pay(unconfirmed, "early")), attention(customer)) == (CANNOT_BE_PAID, {"unknown": 5})
    assert customer.recover() == {"recovered": 5}
    assert_final(customer, stripe, charged, True)
    unpaid = [*uncreated, unconfirmed]
    assert [result(customer.pay(order)) for order in unpaid] == [not_charged("interrupted")] * 4
    assert customer.pay_all(unpaid, "second-{}") == {201: 4}
    customer.assert_settled()


def follow_next_statement(customer, order, verdict):
    query = "SELECT next_statement FROM idempotency.idempotency_attention WHERE (scope, request_key) = (%s, %s)"
    [statement] = customer.database.execute(query, [customer.name, str(order)]).fetchone()
    statement = statement.replace("completed, refused or retry", verdict)
    response = "NULL" if verdict == "retry" else "'{}'"
    customer.database.execute(statement.replace("'the response as JSON, or NULL'", response))


@each_package
def test_job_finishes_the_row_after_any_verdict(customer, stripe):
    charged, unpaid = customer.new_orders(3), customer.new_orders(3)
    for orders, fault in (charged, "500 after"), (unpaid, "500 before"):
        for order, verdict in zip(orders, ["completed", "refused", "retry"], strict=True):
            leave_unknown(customer, order, confirm=fault)
            follow_next_statement(customer, order, verdict)
    assert counts(customer.start_job()) == {}
    assert sorted(customer.rows("paid").values()) == charged
    assert customer.rows("freed").keys() == stripe.with_status("canceled").keys()
    stripe.forget_keys()
    customer.pay_all(charged + unpaid)
    assert sorted(stripe.charges().values()) == charged
    assert customer.pay_all(unpaid, "second-{}") == {201: 3}
    customer.assert_settled()


@each_package
def test_job_that_cannot_finish_a_row_records_no_success(customer, database, connect, order):
    leave_unknown(customer, order, confirm="500 after")
    follow_next_statement(customer, order, "completed")
    before = database.execute(LAST_SUCCESS).fetchone()
    with connect() as frozen:
        frozen.execute("SELECT FROM payments WHERE order_id = %s FOR UPDATE", [order])
        job = customer.start_job()
        job.communicate(timeout=600)
        frozen.execute("SELECT finish_payment(intent, 'succeeded') FROM payments WHERE order_id = %s", [order])
    assert job.returncode == 1
    assert database.execute(LAST_SUCCESS).fetchone() == before


@each_package
def test_job_that_cannot_cancel_an_intent_records_no_success(customer, database, stripe, order):
    leave_unknown(customer, order, confirm="500 before")
    follow_next_statement(customer, order, "refused")
    before = database.execute(LAST_SUCCESS).fetchone()
    stripe.faults = {"cancel": "403"}
    job = customer.start_job()
    job.communicate(timeout=600)
    database.execute("DELETE FROM payments WHERE order_id = %s", [order])  # Other tests' jobs would find it.
    assert job.returncode == 1
    assert database.execute(LAST_SUCCESS).fetchone() == before


@each_package
def test_job_leaves_running_payments_alone(customer, database, stripe):
    orders = customer.new_orders(2)
    with stripe.stalled("before confirm") as held:
        running = [customer.start_payment(order) for order in orders]
        until(lambda: len(held) == 2)
        # If a route's scope is not the customer, the job finds no attempt for the row.
        database.execute("UPDATE payments SET customer = 'not the scope' WHERE order_id = %s", orders[:1])
        assert counts(customer.start_job()) == {}
    assert [receive(connection).status for connection in running] == [201, 201]


@each_package
def test_job_with_a_wrong_api_key_records_no_success(customer, database):
    before = database.execute(LAST_SUCCESS).fetchone()
    customer.job_environment["STRIPE_API_KEY"] = "sk_test_wrong"
    assert counts(customer.start_job(), reaches_stripe=False) == {}
    del customer.job_environment["STRIPE_API_KEY"]  # The job still starts, because it reads the key on first use.
    assert counts(customer.start_job(), reaches_stripe=False) == {}
    assert database.execute(LAST_SUCCESS).fetchone() == before


@each_package
def test_idle_job_stays_within_stripes_allocation_of_reads(customer, database, stripe):
    """Stripe allots at least 10,000 reads per month. The job's sessions use a clock that the test sets."""
    [start] = database.execute(LAST_SUCCESS).fetchone()
    customer.job_environment["PGOPTIONS"] = "-c search_path=public,pg_catalog"

    def run_after(pause):
        database.execute(f"CREATE FUNCTION public.now() RETURNS timestamptz RETURN timestamptz '{start + pause}'")
        try:
            assert counts(customer.start_job()) == {}
        finally:
            database.execute("DROP FUNCTION public.now")
        return stripe.calls.total(), database.execute(LAST_SUCCESS).fetchone()[0] - start

    assert run_after(timedelta(days=31) / 10_000) == (0, timedelta())
    assert run_after(timedelta(minutes=6)) == (1, timedelta(minutes=6))  # The alert fires after 15 minutes.


@each_package
def test_handler_frozen_before_its_commit_does_not_block_the_job(customer, database, connect):
    inserting, finishing, later = orders = customer.new_orders(3)
    leave_unknown(customer, inserting, create="500 before")
    for order in finishing, later:
        leave_unknown(customer, order, confirm="500 after")
    before = database.execute(LAST_SUCCESS).fetchone()
    with connect() as frozen:
        begin = """SELECT begin_payment(provider_key, scope, request_key, request_key::integer, 'pi', 500)
                     FROM idempotency.find_attempt(%s, 'charge:v1', %s)"""
        frozen.execute(begin, [customer.name, str(inserting)])
        frozen.execute("SELECT finish_payment(intent, 'succeeded') FROM payments WHERE order_id = %s", [finishing])
        age(customer, "2 minutes")
        job = customer.start_job()
        until(lambda: job.poll() is not None)
        assert counts(job) == {"failed": 2, "recovered": 1}
        frozen.rollback()
    assert database.execute(LAST_SUCCESS).fetchone() > before
    assert customer.recover() == {"recovered": 2}
    assert [customer.pay(order).status for order in orders] == [402, 201, 201]
    customer.assert_settled()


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
    assert result(customer.pay(processing)) == paid(stripe)
    assert result(customer.pay(declined)) == not_charged("card_declined")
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
    has_error = card == DECLINED and point != "after cancel"  # Canceling an intent clears its error.
    assert_final(customer, stripe, order, is_charged, "card_declined" if has_error else "interrupted")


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
    leave_unknown(customer, order, confirm="500 after")
    stripe.calls.clear()
    age(customer, "2 minutes")
    before = database.execute(LAST_SUCCESS).fetchone()
    with stripe.stalled("after retrieve", limit=1) as held:
        first = customer.start_job(*prefix)
        until(lambda: held)
        with closing(customer.start_job(*prefix).stdout) as second:
            assert second.read() == ""
        assert database.execute(LAST_SUCCESS).fetchone() == before
    assert (counts(first), stripe.calls["retrieve"]) == ({"recovered": 1}, 1)
    assert database.execute(LAST_SUCCESS).fetchone() > before
