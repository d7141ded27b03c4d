"""Reconciles the payments with Stripe after the database has lost commits. lost-commits.md has the procedure.

Run it as the owner of the tables, while the route and the recovery job are stopped. Repeat it until its
exit status is 0, and then act on each line that it has printed.
"""

import argparse
import sys
from datetime import datetime, timedelta

from psycopg import Connection, errors
from stripe import PaymentIntent, StripeError

from .provider import cancel_unless_paid, intents

# A retry can confirm an intent that an earlier run created, for as long as Stripe keeps the idempotency key.
MARGIN = timedelta(days=3)
FINAL = "succeeded", "canceled"

# The restored database issues the same order IDs again, so the customer and the amount must match too.
# A key that already has a row matches nothing, because the recovery job has told its client that it was not charged.
MATCHING_ORDER = """
    SELECT id FROM orders
     WHERE (id, customer, cents) = (%(order)s::integer, %(scope)s, %(cents)s)
       AND NOT EXISTS (SELECT FROM payments
                        WHERE order_id = orders.id AND state <> 'freed' OR provider_key = %(provider_key)s)"""
WRITE_ROW = f"""
    INSERT INTO payments
    SELECT %(provider_key)s, %(scope)s, %(request_key)s, id, %(intent)s,
           CASE WHEN id IS NULL THEN 'unmatched' ELSE 'open' END
      FROM (SELECT ({MATCHING_ORDER})) AS matching
        ON CONFLICT (provider_key) DO UPDATE SET intent = excluded.intent, state = excluded.state
     WHERE payments.intent IS NULL"""


class NotFinal(Exception):
    """The intent can still change."""


def restore(db: Connection, intent: PaymentIntent) -> str | None:
    """Writes the row of a charge, and fences the key. Returns what an operator must do."""
    values = intent.metadata.to_dict() | {"intent": intent.id, "cents": intent.amount}
    find_row = "SELECT state FROM payments WHERE intent = %(intent)s"
    if not db.execute(find_row, values).rowcount:
        status = intent.status if intent.status in FINAL else cancel_unless_paid(intent.id).status
        if status not in FINAL:
            raise NotFinal(f"its status is {status}")
        with db.transaction():
            db.execute("SELECT idempotency.abandon_request(%(scope)s, %(operation)s, %(request_key)s)", values)
            if status == "succeeded" and not db.execute(WRITE_ROW, values).rowcount:
                return "its key has another intent"
            db.execute("SELECT finish_payment(%s, %s)", [intent.id, status])
    is_unmatched = db.execute(find_row, values).fetchone() == ("unmatched",)
    return f"it does not match order {values['order']}" if is_unmatched else None


def main(restore_point: datetime) -> bool:
    """Returns whether every intent was restored."""
    is_complete = True
    with Connection.connect(autocommit=True) as db:
        # An open row reserves its order, which a later key may have paid.
        for (intent_id,) in db.execute("SELECT intent FROM payments WHERE state = 'open'").fetchall():
            if (status := cancel_unless_paid(intent_id).status) not in (*FINAL, "processing"):
                raise NotFinal(f"could not cancel {intent_id}")
            db.execute("SELECT finish_payment(%s, %s)", [intent_id, status])
        since = int((restore_point - MARGIN).timestamp())
        for intent in intents().list({"created": {"gte": since}, "limit": 100}).auto_paging_iter():
            try:
                if intent.metadata.to_dict().get("operation") == "charge:v1" and (problem := restore(db, intent)):
                    print(f"{intent.id} has charged {intent.metadata['scope']}, but {problem}")
            except (NotFinal, StripeError, errors.LockNotAvailable) as error:
                print(f"{intent.id} needs another run: {error}", file=sys.stderr)
                is_complete = False
    return is_complete


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("restore_point", type=datetime.fromisoformat, help="such as 2031-07-01T14:05:00Z")
    sys.exit(0 if main(parser.parse_args().restore_point) else 1)
