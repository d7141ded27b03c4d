"""Reconciles the payments with Stripe after the database has lost commits. docs/lost-commits.md has the procedure.

Run it as the owner of the tables, while the route and the recovery job are stopped. It can be repeated.
Exits with status 1 if it has printed a line that needs an operator.
"""

import argparse
import sys
from collections.abc import Iterator
from datetime import datetime, timedelta

from provider import cancel_unless_paid, intents
from psycopg import Connection, errors
from stripe import PaymentIntent

# A retry can confirm an intent that an earlier run created, for as long as Stripe keeps the idempotency key.
MARGIN = timedelta(days=3)

# The restored database issues the same order IDs again, so the ID alone does not identify the order. If the recovery
# job has left a row, it has told the client that nothing was charged.
MATCHING_ORDER = """
    SELECT id FROM orders
     WHERE (id, customer, cents) = (%(order)s::integer, %(scope)s, %(cents)s)
       AND NOT EXISTS (SELECT FROM payments
                        WHERE order_id = orders.id AND state <> 'freed' OR provider_key = %(provider_key)s)"""
WRITE_ROW = f"""
    INSERT INTO payments
    SELECT %(provider_key)s, %(scope)s, %(request_key)s, id, %(intent)s,
           CASE WHEN id IS NULL THEN 'unmatched' ELSE 'paid' END
      FROM (SELECT ({MATCHING_ORDER})) AS matching
        ON CONFLICT (provider_key) DO UPDATE SET intent = excluded.intent, state = excluded.state
     WHERE payments.intent IS NULL"""


def restore(db: Connection, intent: PaymentIntent) -> Iterator[str]:
    """Writes the row of a charge, and fences the key. Yields what an operator must do."""
    values = intent.metadata.to_dict() | {"intent": intent.id, "cents": intent.amount}
    find_row = "SELECT state FROM payments WHERE intent = %(intent)s"
    if not db.execute(find_row, values).rowcount:
        status = intent.status if intent.status in ("succeeded", "canceled") else cancel_unless_paid(intent.id)
        if status not in ("succeeded", "canceled"):
            yield f"run this again, because its status is {status}"
            return
        with db.transaction():
            db.execute("SELECT idempotency.abandon_request(%(scope)s, %(operation)s, %(request_key)s)", values)
            if status == "succeeded" and not db.execute(WRITE_ROW, values).rowcount:
                yield "refund it, because its key has another intent"
    if db.execute(find_row, values).fetchone() == ("unmatched",):
        yield f"refund it or recreate its order, because it does not match an unpaid order {values['order']}"


def main(restore_point: datetime) -> bool:
    """Returns whether an operator is needed."""
    needs_operator = False
    with Connection.connect(autocommit=True) as db:
        # An open row reserves its order, which a later key may have paid.
        for (intent_id,) in db.execute("SELECT intent FROM payments WHERE state = 'open'").fetchall():
            db.execute("SELECT finish_payment(%s, %s)", [intent_id, cancel_unless_paid(intent_id)])
        since = int((restore_point - MARGIN).timestamp())
        for intent in intents.list({"created": {"gte": since}, "limit": 100}).auto_paging_iter():
            if intent.metadata.to_dict().get("operation") != "charge:v1":
                continue
            try:
                actions = list(restore(db, intent))
            except errors.LockNotAvailable:
                actions = ["run this again, because its attempt still has a lease"]
            for action in actions:
                print(f"{intent.id} of {intent.metadata['scope']}: {action}")
                needs_operator = True
    return needs_operator


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("restore_point", type=datetime.fromisoformat, help="such as 2031-07-01T14:05:00Z")
    sys.exit(main(parser.parse_args().restore_point))
