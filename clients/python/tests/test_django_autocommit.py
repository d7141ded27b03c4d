"""In a Django view, a failure undoes only one statement or the outermost atomic block, as it does without a key."""

import os
import subprocess
import sys
from contextlib import nullcontext, suppress
from pathlib import Path

import psycopg
import pytest
from comparison import compare, events, new_key, reason, rows
from django.db import DataError, IntegrityError, ProgrammingError, connection, transaction
from django.http import HttpResponse
from django.test.utils import CaptureQueriesContext
from django_support import Entry, add, sender
from pg_idempotency.django import idempotent
from round_trip_support import django, outline


def serve(handler):
    return sender(idempotent(scope=lambda _: "ada", mode="transaction")(lambda _: HttpResponse(handler() or "")))


def execute(sql, *values):
    with connection.cursor() as cursor:
        cursor.execute(sql, values or None)


def fail():
    with pytest.raises(IntegrityError):
        add(None)


def create_or_fetch():
    fail()
    return add().item


def failed_read():
    add()
    Entry.objects.count()
    with pytest.raises(DataError):
        Entry.objects.filter(item__regex="(").count()


def value_that_is_never_sent():
    add()
    with pytest.raises((DataError, ValueError)):
        add("\0")
    fail()


def failed_bulk_create():
    add()
    with pytest.raises(IntegrityError):
        Entry.objects.bulk_create([Entry(item="b"), Entry(item="a")], batch_size=1)


def block_without_a_savepoint():
    with transaction.atomic(savepoint=False):
        transaction.on_commit(lambda: events.append("kept"))
        add()
    with suppress(LookupError), transaction.atomic(savepoint=False):
        transaction.on_commit(lambda: events.append("undone"))
        with transaction.atomic():
            add("b")
        raise LookupError


def block_without_a_statement():
    add()
    with suppress(LookupError), transaction.atomic(savepoint=False):
        raise LookupError


def committed_block():
    Entry.objects.count()
    with transaction.atomic():
        add()
    fail()


def callback_of_a_committed_block():
    entry = add("b")
    add()
    with transaction.atomic(), transaction.atomic(savepoint=False):
        transaction.on_commit(lambda: events.append("kept"))
        entry.delete()
    with pytest.raises(IntegrityError):
        Entry.objects.bulk_create([Entry(item="a")])


def streamed_write():
    Entry.objects.count()
    with connection.cursor() as cursor:
        list(cursor.stream("INSERT INTO entry (item) VALUES ('a') RETURNING id"))
    fail()


def write_of_an_execute_wrapper():
    def audit(execute, *arguments):
        result = execute(*arguments)
        connection.connection.execute("INSERT INTO entry (item) VALUES ('a')")
        return result

    with connection.execute_wrapper(audit):
        Entry.objects.count()
    fail()


def open_savepoint():
    Entry.objects.count()
    savepoint = transaction.savepoint()
    add()
    fail()
    transaction.savepoint_commit(savepoint)
    fail()


def failed_executemany():
    add()
    with pytest.raises(IntegrityError), connection.cursor() as cursor:
        cursor.executemany("INSERT INTO entry (item) VALUES (%s)", [["a"]])


def failed_copy():
    add()
    with pytest.raises(psycopg.IntegrityError), connection.cursor() as cursor:
        with cursor.copy("COPY entry (item) FROM STDIN") as copy:
            copy.write_row([None])


def open_iterator():
    add()
    with connection.chunked_cursor() as cursor:
        cursor.execute("SELECT generate_series(1, 2)")
        fail()
        return str(cursor.fetchall())


def setting_on_the_drivers_cursor():
    Entry.objects.count()
    connection.connection.execute("SET app.tenant = 'a'")
    fail()
    execute("INSERT INTO entry (item) VALUES (current_setting('app.tenant'))")
    execute("RESET app.tenant")


def transaction_of_the_driver():
    Entry.objects.count()
    with connection.connection.transaction():
        add()
        add("b").delete()
    fail()


@pytest.fixture(params=[False, True], ids=["client_side_binding", "server_side_binding"])
def binding(request, monkeypatch):
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "server_side_binding", request.param)
    connection.close()
    yield request.param
    connection.close()


@pytest.mark.parametrize(
    "handler",
    [
        create_or_fetch,
        failed_read,
        value_that_is_never_sent,
        failed_bulk_create,
        block_without_a_savepoint,
        block_without_a_statement,
        committed_block,
        callback_of_a_committed_block,
        streamed_write,
        write_of_an_execute_wrapper,
        open_savepoint,
        failed_executemany,
        failed_copy,
        open_iterator,
        setting_on_the_drivers_cursor,
        transaction_of_the_driver,
    ],
)
def test_view_is_unchanged_by_a_key(database, binding, handler):
    compare(database, serve(handler), 200, "a")


def test_syntax_error_does_not_hide_the_loss_of_a_write(database):
    """The server rejects the whole text, including the savepoint that would have protected the write."""

    def handler():
        add()
        with suppress(ProgrammingError):
            execute("SELEC")

    database.execute("DELETE FROM entry")
    assert reason(serve(handler)(new_key())) == (500, "response_not_stored")
    assert rows(database) == []


def test_savepoints_do_not_accumulate(database):
    def handler():
        for number in range(10):
            with transaction.atomic() if number % 2 else nullcontext():
                add(str(number))
        with connection.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM pg_locks WHERE locktype = 'transactionid' AND pid = pg_backend_pid()")
            return str(cursor.fetchone()[0])

    database.execute("DELETE FROM entry")
    assert serve(handler)(new_key()).content == b"1"


def test_savepoint_adds_no_round_trip(wire, binding):
    def handler():
        Entry.objects.count()
        Entry.objects.bulk_create([Entry(item="a")])
        Entry.objects.count()

    with django(wire, "psycopg", handler) as send:
        assert send(new_key()).status_code == 201
    # psycopg's pipeline sends a Flush directly after its Sync, without waiting in between.
    sent = outline([statements for statements in wire.take() if statements])
    assert sent.endswith("reserve SAVEPOINT+SELECT RELEASE+SAVEPOINT+INSERT RELEASE+SAVEPOINT+SELECT complete COMMIT")


def test_query_log_has_only_the_views_statement(database):
    def handler():
        with CaptureQueriesContext(connection) as log:
            execute("SELECT 1")
        return log[0]["sql"]

    assert serve(handler)(new_key()).content == b"SELECT 1"


@pytest.mark.parametrize(
    "case",
    [
        "unseen_write_in_a_failed_block",
        "failed_executemany",
        "query_between_rows",
        "rows_from_a_failed_block",
        "syntax_error_in_a_later_row",
        "drivers_executemany",
        "failure_before_commit",
    ],
)
def test_with_psycopg2(database, case):
    """Django chooses its driver once per process."""
    database.execute("DELETE FROM entry")
    command = [sys.executable, Path(__file__).with_name("django_psycopg2.py"), case]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}, check=True, timeout=60)
