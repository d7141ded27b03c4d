"""The payments of examples/http: a customer with a saved card, the recovery job, and what must hold at the end."""

import json
import os
import re
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from stripe_mock import VISA
from support import Client, age, attention, example_folder, until

# One framework for each package, with its job.
JOBS = {
    "flask": [sys.executable, "-m", "payments.recover"],
    "express": ["node", "dist/payments/recover.js"],
    "axum": [f"{os.environ.get('AXUM_PROGRAMS')}/axum-recover"],
}
CANNOT_BE_PAID = 400, {"error": "the order cannot be paid"}
UNKNOWN = 409, "outcome_unknown"


def each_package(test):
    return pytest.mark.only(*JOBS)(pytest.mark.once(pytest.mark.direct(test)))


def paid(stripe):
    [intent] = stripe.charges()
    return 201, {"payment": intent}


def assert_final(customer, stripe, order, is_charged, reason="interrupted"):
    """The key keeps its result after Stripe has forgotten it, and a new key pays only an unpaid order."""
    stripe.faults.clear()
    stripe.forget_keys()
    retry = customer.pay(order)
    assert (result(retry), retry.replayed) == (paid(stripe) if is_charged else not_charged(reason), True)
    assert len(stripe.charges()) == is_charged
    customer.use(VISA)
    assert result(customer.pay(order, "second")) == (CANNOT_BE_PAID if is_charged else paid(stripe))
    customer.assert_settled()


def not_charged(reason):
    return 402, {"error": "the card was not charged", "reason": reason}


def result(response):
    return response.status, json.loads(response.body)


def counts(job, reaches_stripe=True):
    """Waits for the job, and returns its counts that are not zero."""
    found = json.loads(job.communicate(timeout=600)[0])
    assert job.returncode == bool(found["failed"] or not reaches_stripe)
    return {re.sub("(?=[A-Z])", "_", name).lower(): count for name, count in found.items() if count}


class Customer(Client):
    """By default, a payment's key is its order's ID."""

    def __init__(self, app, database, stripe):
        super().__init__(app, database)
        self.stripe, self.job_environment = stripe, os.environ | stripe.environment | {"PGUSER": "jobs"}
        database.execute("INSERT INTO cards VALUES (%s, %s, %s)", [self.name, f"cus_{self.name}", VISA])

    def use(self, card):
        self.database.execute("UPDATE cards SET payment_method = %s WHERE customer = %s", [card, self.name])

    def new_orders(self, count=1):
        insert = "INSERT INTO orders (customer, item) SELECT %s, 'lamp' FROM generate_series(1, %s) RETURNING id"
        return [order for (order,) in self.database.execute(insert, [self.name, count])]

    def start_payment(self, order, key=None):
        return self.start("/payments", {"order": order}, key=key or str(order))

    def pay(self, order, key=None):
        """Waits until an earlier run has ended, which can be after its response."""
        return until(
            lambda: (response := self.send("/payments", {"order": order}, key=key or str(order)))
            and "Retry-After" not in response.headers
            and response
        )

    def pay_all(self, orders, key="{}"):
        with ThreadPoolExecutor(8) as threads:
            return Counter(threads.map(lambda order: self.pay(order, key.format(order)).status, orders))

    def rows(self, *states):
        query = "SELECT intent, order_id FROM payments WHERE customer = %s AND state = ANY (%s)"
        return dict(self.database.execute(query, [self.name, list(states)]))

    def messages(self):
        query = "SELECT message_id, order_id FROM payment_outbox JOIN orders ON id = order_id WHERE customer = %s"
        return dict(self.database.execute(query, [self.name]))

    def start_job(self, *prefix):
        command, folder = [*prefix, *JOBS[self.app.framework]], example_folder(self.app.framework)
        return subprocess.Popen(command, cwd=folder, env=self.job_environment, stdout=subprocess.PIPE, text=True)

    def recover(self):
        """Runs the job two minutes later. Runs it again if a frozen handler has renewed its lease meanwhile."""

        def run():
            age(self, "2 minutes")
            return {name: count for name, count in counts(self.start_job()).items() if name != "raced"}

        return until(run)

    def assert_settled(self):
        """Each charge has its row and its message, no order is charged twice or locked, and no key needs attention."""
        charges = self.stripe.charges()
        assert (self.rows("paid"), self.rows("open"), attention(self)) == (charges, {}, {})
        assert self.messages() == charges
        assert len(set(charges.values())) == len(charges)
