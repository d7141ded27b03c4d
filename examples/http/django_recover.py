"""recover_renewals.py as a Django management command."""

import json

from django.core.management.base import BaseCommand, CommandError
from django.db import connection
from django_app import Renewal
from pg_idempotency import http
from provider import find_charge


def decide(attempt: http.UnsettledAttempt) -> http.Recovered | http.RunAgain:
    charge = find_charge(attempt.provider_key)
    if not charge:  # Certainly none: find_charge raises an error if it cannot tell.
        return http.RUN_AGAIN

    def record(_connection: object) -> None:  # The ORM is in the verdict's transaction.
        Renewal.objects.get_or_create(charge=charge, customer=attempt.scope)

    headers = [("Content-Type", "application/json")]
    body = json.dumps({"charge": charge}).encode()
    return http.Recovered(http.Response(201, headers, body), record)


class Command(BaseCommand):
    def handle(self, *args: object, **options: object) -> None:
        counts = http.recover_attempts(connection, "renew:v1", decide, 20 * 60)
        self.stdout.write(str(counts))
        if counts.failed:
            raise CommandError("some keys could not be recovered")
