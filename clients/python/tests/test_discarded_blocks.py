"""Django silently rolls back an atomic block in which an error was caught. Its message must not count as processed."""

from contextlib import suppress
from uuid import uuid4

import pytest
from comparison import rows
from django.db import IntegrityError, connection, transaction
from django_support import Entry, add
from pg_idempotency import ConfigurationError, attempt, consume


@pytest.fixture(autouse=True)
def duplicate(database):
    database.execute("DELETE FROM entry; INSERT INTO entry (item) VALUES ('duplicate')")


def deliver(callback):
    return consume(connection, uuid4().hex, "m", None, lambda _: callback())


@transaction.atomic
def losing_a_write():
    add("a")
    with suppress(IntegrityError):
        add("duplicate")


def test_lost_write_fails_the_call():
    with pytest.raises(ConfigurationError, match="caught an error inside atomic"):
        deliver(losing_a_write)


def test_lost_write_of_an_inner_block_fails_the_call():
    with pytest.raises(ConfigurationError, match="caught an error inside atomic"):
        deliver(transaction.atomic(losing_a_write))


def calling_a_function(item="a"):
    with connection.cursor() as cursor:
        cursor.execute("SELECT add_entry(%s)", [item])


def copying():
    with connection.cursor() as cursor, cursor.copy("COPY entry (item) FROM STDIN") as copy:
        copy.write_row(["a"])


@pytest.mark.parametrize("write", [calling_a_function, copying])
def test_lost_write_without_a_row_count_fails_the_call(write):
    def callback():
        calling_a_function("earlier")
        with transaction.atomic(), suppress(IntegrityError):
            write()
            add("duplicate")

    with pytest.raises(ConfigurationError, match="caught an error inside atomic"):
        deliver(callback)


def test_lost_write_fails_a_call_in_an_except_clause():
    try:
        raise LookupError
    except LookupError:
        test_lost_write_fails_the_call()


def test_lost_write_in_record_keeps_the_outcome():
    outcome = attempt(connection, uuid4().hex, "charge:v1", "k", {}, lambda _: 1, record=lambda *_: losing_a_write())
    assert outcome.state == "completed"


def ignoring_a_duplicate():
    with transaction.atomic(), suppress(IntegrityError):
        add("duplicate")


def catching_outside():
    with suppress(IntegrityError), transaction.atomic():
        add("a")
        add("duplicate")


def asking_for_the_rollback():
    with transaction.atomic():
        add("a")
        transaction.set_rollback(True)


def using_a_savepoint():
    savepoint = transaction.savepoint()
    with transaction.atomic():
        add("a")
    transaction.savepoint_rollback(savepoint)


def using_a_savepoint_around_a_bulk_write():
    savepoint = transaction.savepoint()
    Entry.objects.bulk_create([Entry(item="a")])
    transaction.savepoint_rollback(savepoint)


def reading_before_a_duplicate():
    with transaction.atomic(), suppress(IntegrityError), connection.cursor() as cursor:
        cursor.execute("SELECT md5(item), pg_advisory_xact_lock(1) FROM entry")
        Entry.objects.filter(item="missing").update(item="a")
        add("duplicate")


def undoing_a_call_before_a_duplicate():
    with transaction.atomic(), suppress(IntegrityError):
        with suppress(LookupError), transaction.atomic():
            calling_a_function()
            raise LookupError
        add("duplicate")


STEPS = [
    ignoring_a_duplicate,
    catching_outside,
    asking_for_the_rollback,
    using_a_savepoint,
    using_a_savepoint_around_a_bulk_write,
    reading_before_a_duplicate,
    undoing_a_call_before_a_duplicate,
]


@pytest.mark.parametrize("step", STEPS)
def test_intended_rollback_is_accepted(database, step):
    assert deliver(lambda: step() or add("b"))
    assert rows(database) == ["b", "duplicate"]
