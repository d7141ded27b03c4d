"""The recovery job of POST /renewals. Schedule it with a role that has `operate` access."""

import json
import sys

import psycopg
from pg_idempotency import http
from provider import find_charge


def decide(attempt: http.UnsettledAttempt) -> http.Recovered | http.RunAgain:
    charge = find_charge(attempt.provider_key)
    if not charge:  # Certainly none: find_charge raises an error if it cannot tell.
        return http.RUN_AGAIN

    def record(connection: psycopg.Connection) -> None:
        insert = "INSERT INTO renewals VALUES (%s, %s) ON CONFLICT DO NOTHING"
        connection.execute(insert, [charge, attempt.scope])

    headers = [("Content-Type", "application/json")]
    body = json.dumps({"charge": charge}).encode()
    return http.Recovered(http.Response(201, headers, body), record)


with psycopg.connect(autocommit=True) as connection:
    counts = http.recover_attempts(connection, "renew:v1", decide, older_than=20 * 60)
print(counts)
sys.exit(1 if counts.failed else 0)
