"""The work of POST /payments, which the Python examples share. schema.sql defines the SQL functions."""

from collections.abc import Callable, Sequence
from typing import Any

import stripe
from pg_idempotency import RouteAttempt
from .provider import cancel_unless_paid, intents

# Calls a SQL function with these arguments, commits, and returns its row or None.
Commit = Callable[..., Sequence[Any] | None]
Reply = tuple[dict[str, str], int]

CANNOT_BE_PAID = {"error": "the order cannot be paid"}, 400
NOT_CHARGED = {"error": "the card was not charged"}, 402
TRY_AGAIN = {"error": "retry with the same key"}, 503


def pay(attempt: RouteAttempt | None, commit: Commit, customer: str, body: object) -> Reply:
    assert attempt  # The route requires a key.
    order = body.get("order") if isinstance(body, dict) else None
    is_valid = type(order) is int and 0 < order < 2**31
    if not (terms := is_valid and commit("payment_terms", customer, order)):
        return CANNOT_BE_PAID
    cents, stripe_customer, payment_method = terms
    key = attempt.provider_key

    try:
        created = intents.create(
            {
                "amount": cents,
                "currency": "usd",
                "customer": stripe_customer,
                "payment_method": payment_method,
                "automatic_payment_methods": {"enabled": True, "allow_redirects": "never"},
                "metadata": {
                    "operation": "charge:v1",
                    "scope": customer,
                    "request_key": attempt.key,
                    "provider_key": key,
                    "order": str(order),
                },
            },
            {"idempotency_key": key},
        )
    except (stripe.APIConnectionError, stripe.RateLimitError):
        attempt.not_performed()  # Even if the intent exists, it is not confirmed.
        return TRY_AGAIN

    values = key, customer, attempt.key, order, created.id, cents
    if not (row := commit("begin_payment", *values)):
        return CANNOT_BE_PAID
    [intent] = row

    try:
        status: str = intents.confirm(intent, options={"idempotency_key": f"{key}:confirm"}).status
    except stripe.CardError:
        status = "declined"
    if status != "succeeded":
        status = cancel_unless_paid(intent)
    commit("finish_payment", intent, status)
    return final_reply(intent, status) or TRY_AGAIN


def final_reply(intent: str, status: str) -> Reply | None:
    return {"succeeded": ({"payment": intent}, 201), "canceled": NOT_CHARGED}.get(status)
