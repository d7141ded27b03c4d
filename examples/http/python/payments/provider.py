"""Stripe's client, and the step that the handler and the jobs share. STRIPE_API_BASE selects a mock."""

import logging
import os
from functools import cache
from typing import NamedTuple

import stripe

INTERRUPTED = "interrupted"


class Outcome(NamedTuple):
    status: str  # Only "succeeded" and "canceled" are final.
    reason: str = INTERRUPTED  # Why a canceled intent has not charged the card.


@cache
def intents() -> stripe.PaymentIntentService:
    """Reads the key on first use, so that migrations and other commands can import the routes without it."""
    return stripe.StripeClient(
        os.environ["STRIPE_API_KEY"],
        base_addresses={"api": os.environ.get("STRIPE_API_BASE", stripe.DEFAULT_API_BASE)},
        max_network_retries=1,
    ).v1.payment_intents


def cancel_unless_paid(intent_id: str, default_reason: str = INTERRUPTED) -> Outcome:
    """`default_reason` applies if the intent records no error, as after an invalid request."""
    intent = intents().retrieve(intent_id)
    status, reason = intent.status, reason_of(intent, default_reason)  # Any update of the intent clears its error.
    if status not in ("succeeded", "canceled", "processing"):
        try:
            status = intents().cancel(intent_id).status
        except stripe.StripeError:  # The card may have been charged meanwhile.
            logging.warning("could not cancel %s", intent_id, exc_info=True)
    return Outcome(status, reason)


def reason_of(intent: stripe.PaymentIntent, default: str) -> str:
    """Other decline codes, such as stolen_card, are not for the customer."""
    error = intent.last_payment_error.to_dict() if intent.last_payment_error else {}
    if intent.status == "requires_action" or error.get("decline_code") == "authentication_required":
        return "authentication_required"
    # If the job has canceled the intent, Stripe rejects a late confirmation, but a new payment can succeed.
    return error.get("code") or (INTERRUPTED if intent.status == "canceled" else default)
