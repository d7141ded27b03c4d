"""Stripe's client, and the step that the handler and the jobs share. STRIPE_API_BASE selects a mock."""

import logging
import os

import stripe

intents = stripe.StripeClient(
    os.environ.get("STRIPE_API_KEY", "unset"),
    base_addresses={"api": os.environ.get("STRIPE_API_BASE", stripe.DEFAULT_API_BASE)},
    max_network_retries=1,
).v1.payment_intents


def cancel_unless_paid(intent_id: str) -> str:
    """Returns the intent's status. Only "succeeded" and "canceled" are final."""
    status = intents.retrieve(intent_id).status
    if status in ("succeeded", "canceled", "processing"):
        return status
    try:
        return intents.cancel(intent_id).status
    except stripe.StripeError:  # The card may have been charged meanwhile.
        logging.warning("could not cancel %s", intent_id, exc_info=True)
        return status
