"""The job that reconciles the unknown attempts of POST /payments. Run it every minute, with `operate` access."""

import json
import sys
from collections.abc import Callable
from dataclasses import asdict
from functools import partial

from .handler import NOT_CHARGED, Reply, final_reply
from pg_idempotency import http
from .provider import cancel_unless_paid
from psycopg import Connection


def decide(db: Connection, attempt: http.UnsettledAttempt) -> http.Recovered | http.NotYet:
    query = "SELECT intent FROM payments WHERE provider_key = %s"
    row = db.execute(query, [attempt.provider_key]).fetchone()
    if not row:
        # This row stops a frozen handler. Without ON CONFLICT, the verdict fails
        # if the handler has inserted its own row first.
        fence = "INSERT INTO payments VALUES (%s, %s, %s, NULL, NULL, 'freed')"
        values = attempt.provider_key, attempt.scope, attempt.key
        return recovered(NOT_CHARGED, lambda tx: tx.execute(fence, values))
    [intent] = row
    if not intent:  # An earlier job wrote this row, for a key that has since expired.
        return recovered(NOT_CHARGED, None)
    status = cancel_unless_paid(intent)
    if not (reply := final_reply(intent, status)):
        return http.NOT_YET
    finish = "SELECT finish_payment(%s, %s)"
    return recovered(reply, lambda tx: tx.execute(finish, [intent, status]))


def recovered(reply: Reply, record: Callable[[Connection], object] | None) -> http.Recovered:
    body, status = reply
    headers = [("Content-Type", "application/json")]
    return http.Recovered(http.Response(status, headers, json.dumps(body).encode()), record)


with Connection.connect(autocommit=True) as db:
    counts = http.recover_attempts(db, "charge:v1", partial(decide, db), older_than=60)
    db.execute("UPDATE recovery_jobs SET succeeded_at = now() WHERE operation = 'charge:v1'")
print(json.dumps(asdict(counts)))
sys.exit(1 if counts.failed else 0)
