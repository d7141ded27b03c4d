"""The calls to a payment provider that the Python examples share."""

import os

import requests
from pg_idempotency import Attempt, RouteAttempt


def charge_card(cents: int | None, attempt: Attempt | RouteAttempt | None) -> str | None:
    """Returns the ID of the charge, or None if the provider has refused it. A failed call raises an exception."""
    headers = {"Idempotency-Key": attempt.provider_key} if attempt else {}
    response = requests.post(os.environ["PROVIDER_URL"], json={"cents": cents}, headers=headers, timeout=20)
    if response.status_code in (400, 402, 422):
        return None
    response.raise_for_status()
    return str(response.json()["id"])


def find_charge(provider_key: str) -> str | None:
    """Returns the ID of the charge that was made with this key, or None if the provider has made none."""
    response = requests.get(os.environ["PROVIDER_URL"], params={"key": provider_key}, timeout=20)
    response.raise_for_status()
    return next((str(charge["id"]) for charge in response.json()), None)
