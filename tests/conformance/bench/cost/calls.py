"""The Python worker, on a psycopg connection. See processes.py."""

import hashlib
import json
import os
import sys

import psycopg
from by_hand import statements

SQL = statements("%s")
connection, effects = psycopg.connect(autocommit=True), 0


def row(name, *values):
    return connection.execute(SQL[name], values).fetchone()


def provider(_=None):
    global effects
    effects += 1
    return {"id": "ch_1"}


def insert(*_):
    return {"id": row("insert", "lamp")[0]}


def order(_=None):
    provider()
    return insert()


def consume_by_hand(key):
    with connection.transaction():
        if row("accept", key, json.dumps(request))[0]:
            order()


def once_by_hand(key):
    with connection.transaction():
        state, stored = row("reserve", key, json.dumps(request))
        if state != "acquired":
            return json.loads(stored)
        row("complete", key, json.dumps(response := order()))
        return response


def attempt_by_hand(key, record=None):
    state, stored, token, _ = row("begin_attempt", key, json.dumps(request))
    if state != "acquired":
        return json.loads(stored)
    response = provider()
    if record:
        with connection.transaction():
            record()
            row("complete_attempt", key, token, json.dumps(response))
    else:
        row("complete_attempt", key, token, json.dumps(response))
    return response


if "BY_HAND" in os.environ:
    CALLS = {
        "consume": consume_by_hand,
        "once": once_by_hand,
        "attempt": attempt_by_hand,
        "record": lambda key: attempt_by_hand(key, insert),
        "fingerprint": lambda _: provider((json.loads(body), hashlib.sha256(body).hexdigest())),
    }
else:
    from pg_idempotency import attempt, consume, once
    from pg_idempotency.http import body_digest

    CALLS = {
        "consume": lambda key: consume(connection, "ada", key, request, order),
        "once": lambda key: once(connection, "ada", "http:v1", key, request, order),
        "attempt": lambda key: attempt(connection, "ada", "http:v1", key, request, provider),
        "record": lambda key: attempt(connection, "ada", "http:v1", key, request, provider, record=insert),
        "fingerprint": lambda _: provider(body_digest("application/json", body)),
    }

call = CALLS[os.environ["CALL"]]
for line in sys.stdin.buffer:
    effects = 0
    if line.startswith(b"{"):
        body, request = line, json.loads(line)
    else:
        for key in json.loads(line):
            call(key)
    print(effects, flush=True)
