"""Requests with different keys count a wrong code in one row, and end in a 4xx."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest
from adapter_support import only
from comparison import new_key, rows
from django.db import connections
from rules_support import until
from test_contention import BLOCKED

ENDINGS = ["raised", "returned", "server error"] * 3


@pytest.mark.parametrize("audits", [False, True])
@only(["django", "rest_framework", "ninja", "flask", "fastapi", "fastapi_asyncpg"])
def test_every_committed_increment_is_counted(adapter, database, audits):
    endings = list(ENDINGS)

    def guess(writer):
        writer.commit("UPDATE entry SET item = item || 'x' WHERE item LIKE 'count%'")
        if (ending := endings.pop()) == "raised":
            raise writer.forbidden
        return 403 if ending == "returned" else 500

    def audit(writer):
        writer.commit("INSERT INTO entry (item) VALUES (gen_random_uuid())")
        return 403

    def post(key):
        try:
            return send(key).status_code
        finally:
            connections.close_all()

    database.execute("INSERT INTO entry (item) VALUES ('count ')")
    send, keys = adapter(guess, audit if audits else None), [new_key() for _ in ENDINGS]
    with ThreadPoolExecutor(len(keys)) as threads, closing(psycopg.connect()) as blocker:
        blocker.execute("SELECT FROM entry FOR UPDATE")
        statuses = threads.map(post, keys)
        until(lambda: database.execute(BLOCKED).rowcount == len(keys))  # Each request holds its key by now.
        blocker.commit()
        statuses = list(statuses)
    assert sorted(statuses) == [403] * 6 + [500] * 3
    retries = [send(key) for key, status in zip(keys, statuses, strict=True) if status == 403]
    assert all("idempotent-replayed" in retry.headers for retry in retries)
    assert "count xxxxxx" in rows(database) and len(rows(database)) == 1 + 3 * audits
