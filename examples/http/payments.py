"""The work of POST /payments, which the Python examples share. schema.sql defines the two SQL functions."""

from collections.abc import Callable

from pg_idempotency import RouteAttempt
from provider import charge_card, find_charge


def pay(
    attempt: RouteAttempt | None, commit: Callable[..., object], customer: str, order: int, cents: int
) -> tuple[dict[str, str], int]:
    """Returns the response's body and status. `commit(function, *arguments)` calls a SQL function and commits."""
    assert attempt  # The route requires a key.
    charge = find_charge(attempt.provider_key) if attempt.may_have_acted else None
    if not charge:
        if not commit("begin_payment", attempt.provider_key, order, customer):
            return {"error": "the order cannot be paid"}, 409
        charge = charge_card(cents, attempt)
        attempt.provider_responded()
    commit("finish_payment", attempt.provider_key, charge)
    return ({"charge": charge}, 201) if charge else ({"error": "card declined"}, 402)
