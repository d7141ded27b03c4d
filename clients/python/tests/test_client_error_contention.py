"""Requests and calls with different keys compete for one row, in which they count a wrong code, and some then fail."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from threading import Barrier

import pg_idempotency
import psycopg
import pytest
from adapter_support import only
from callback_places import Delivery
from comparison import new_key, reason, rows
from django.db import connections, transaction
from rules_support import until
from test_contention import BLOCKED
from test_core import with_subject

ENDINGS = ["raised", "returned", "server error"] * 3
COUNT = "UPDATE entry SET item = item || 'x' WHERE starts_with(item, 'count')"


def compete(database, function, arguments):
    """Returns the results of concurrent calls, all of which have waited for the rows of `entry` at the same time."""
    with ThreadPoolExecutor(len(arguments)) as threads, closing(psycopg.connect()) as blocker:
        blocker.execute("SELECT FROM entry FOR UPDATE")
        results = threads.map(function, arguments)
        until(lambda: database.execute(BLOCKED).rowcount == len(arguments))  # Each call holds its key by now.
        blocker.commit()
        return list(results)


@pytest.mark.parametrize("audits", [False, True])
@only(["django", "rest_framework", "ninja", "flask", "fastapi", "fastapi_asyncpg"])
def test_every_committed_increment_is_counted(adapter, database, audits):
    endings = list(ENDINGS)

    def guess(writer):
        writer.commit(COUNT)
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
    statuses = compete(database, post, keys)
    assert sorted(statuses) == [403] * 6 + [500] * 3
    retries = [send(key) for key, status in zip(keys, statuses, strict=True) if status == 403]
    assert all("idempotent-replayed" in retry.headers for retry in retries)
    assert "count xxxxxx" in rows(database) and len(rows(database)) == 1 + 3 * audits


@pytest.mark.parametrize("error_status", [None, 402, 500])
def test_uncaught_error_keeps_each_committed_increment(adapter, database, error_status):
    def overdraw(writer):
        writer.commit(COUNT)
        raise pg_idempotency.InsufficientBalanceError("insufficient balance")

    def audit(writer):
        writer.commit("INSERT INTO entry (item) VALUES ('audit ' || gen_random_uuid())")
        return error_status

    def post(headers):
        try:
            return send(headers)
        finally:
            connections.close_all()

    def statuses_and_rows(requests):
        database.execute("DELETE FROM entry; INSERT INTO entry (item) VALUES ('count ')")
        return [response.status_code for response in compete(database, post, requests)], items()

    def items():
        return ["audit" if row.startswith("audit") else row for row in rows(database)]

    send, keys = adapter(overdraw, error_status and audit), [new_key(), new_key()]
    expected = ["audit", "audit", "count xx"] if error_status else ["count xx"]
    status = 402 if error_status == 402 else 403  # The package's 4xx replaces only a 500.
    assert statuses_and_rows([{}, {}]) == ([error_status or 500] * 2, expected)
    assert statuses_and_rows(keys) == ([status] * 2, expected)
    for retry in map(send, keys):
        assert (retry.status_code, retry.headers["Idempotent-Replayed"]) == (status, "true")
        assert status == 402 or reason(retry) == (403, "insufficient_balance")
    assert items() == expected


@pytest.mark.parametrize(
    ("place", "kind"), [("once", "sqlalchemy session"), ("consume", "async sqlalchemy session"), ("record", "psycopg2")]
)
def test_callbacks_commit_the_same_rows_as_without_a_key(database, place, kind):
    def call(place, subject, fails):
        def guess(subject):
            subject.execute(COUNT)
            subject.execute(
                "INSERT INTO entry (item) SELECT 'saw ' || item FROM entry WHERE starts_with(item, 'count')"
            )
            if fails:
                raise LookupError

        with suppress(LookupError):
            getattr(Delivery(subject), place)(guess)

    def rows_after(place):
        database.execute("DELETE FROM entry; INSERT INTO entry (item) VALUES ('count ')")
        compete(database, partial(with_subject, kind, database, partial(call, place)), [False, True] * 2)
        return rows(database)

    assert rows_after(place) == rows_after("unprotected") == ["count xx", "saw count x", "saw count xx"]


@only(["django"])
def test_requests_can_insert_a_child_and_then_lock_its_parent(adapter, database):
    """This would deadlock if the adapter checked a deferred foreign key after each statement."""
    both_have_inserted = Barrier(2, timeout=30)

    def pay(writer):
        writer.commit("INSERT INTO payment VALUES (7)")
        both_have_inserted.wait()
        with transaction.atomic():
            writer.commit("SELECT 1 FROM wallet WHERE id = 7 FOR UPDATE")
        return 201

    def post(key):
        with closing(connections["default"]):
            return send(key).status_code

    database.execute("INSERT INTO wallet (id) VALUES (7)")
    send = adapter(pay)
    try:
        with ThreadPoolExecutor(2) as threads:
            assert list(threads.map(post, [new_key(), new_key()])) == [201, 201]
    finally:
        database.execute("DELETE FROM payment; DELETE FROM wallet WHERE id = 7")
