"""After an outage that outlasts the provider's idempotency keys, the example worker must not charge again."""

import psycopg
from provider import Books
from psycopg.rows import namedtuple_row
from shop import NoAnswer, Shop


class SilentProvider:
    """Performs every request, and loses the responses to charges and transfers."""

    books = Books()

    def ask(self, _method, path, body, key=None):
        response = self.books.answer(path.strip("/"), key, body)
        if path != "/holds":
            raise NoAnswer("timeout")
        return response


provider = SilentProvider()
shop = Shop(lambda: psycopg.connect("", autocommit=True, row_factory=namedtuple_row), provider)
request = {"cents": 500, "card": "visa"}
orders = ["retried", "claimed"]
for order in orders:
    assert shop.charge_card(order, request).state == "in_progress"

provider.books.replies.clear()
shop.database.execute(
    "UPDATE idempotency_record"
    " SET created_at = created_at - interval '3 days', lease_until = lease_until - interval '3 days'"
)
shop.charge_card("retried", request)
shop.finish_what_was_left()
charges = [entry for entry in provider.books.entries if entry["kind"] == "charges"]
assert [charge["order"] for charge in charges] == orders, charges

for order in orders:
    attempt = shop.find("shop-7", "charge-card:v1", order)
    assert attempt.state == "unknown", attempt
    assert shop.settle_by_statement(charges, attempt).state == "completed"
assert shop.database.execute("SELECT sum(cents) AS cents FROM booking").fetchone().cents == 1000

# A notice that arrives after the operator's verdict changes nothing.
attempt = shop.pay_seller("late", {"cents": 300, "iban": "NL91"})
assert shop.settle_by_statement(provider.books.entries, attempt).state == "completed"
shop.hear(provider.books.notices[0])
assert shop.database.execute("SELECT sum(cents) AS cents FROM booking").fetchone().cents == 1300

# A transfer that is not in the provider's statement may be retried.
attempt = shop.pay_seller("missing", {"cents": 300, "iban": "closed"})
assert shop.settle_by_statement(provider.books.entries, attempt).state == "released"
