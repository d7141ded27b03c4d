"""The job that resolves keys without an outcome. Schedule it like the purge, as a role with `operate` access."""

import json
import sys
from dataclasses import asdict

import psycopg
from pg_idempotency.http import RUN_AGAIN, Recovered, Response, RunAgain, UnsettledAttempt, recover_attempts
from provider import find_charge

# Longer than the routes' attempt_timeout, which is 15 minutes by default.
OLDER_THAN = 20 * 60


def reply(status: int, body: object) -> Response:
    return Response(status, [("Content-Type", "application/json")], json.dumps(body).encode())


def ask_provider(attempt: UnsettledAttempt) -> Recovered | RunAgain:
    """For a route whose provider can find a charge by its key."""
    if not (charge := find_charge(attempt.provider_key)):
        return RUN_AGAIN

    def record(connection: psycopg.Connection) -> None:
        connection.execute("SELECT finish_payment(%s, %s)", [attempt.provider_key, charge])

    return Recovered(reply(201, {"charge": charge}), record)


def main() -> int:
    with psycopg.connect(autocommit=True) as connection:
        counts = recover_attempts(connection, "charge:v1", ask_provider, OLDER_THAN)
    print("charge:v1", json.dumps(asdict(counts)))
    return 1 if counts.failed else 0


if __name__ == "__main__":
    sys.exit(main())
