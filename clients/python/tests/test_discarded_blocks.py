"""Django silently rolls back an atomic block in which an error was caught. Its message must not count as processed."""

from contextlib import suppress
from uuid import uuid4

import pytest
from comparison import rows
from django.db import IntegrityError, connection, transaction
from django_support import add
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


@pytest.mark.parametrize("step", [ignoring_a_duplicate, catching_outside, asking_for_the_rollback, using_a_savepoint])
def test_intended_rollback_is_accepted(database, step):
    assert deliver(lambda: step() or add("b"))
    assert rows(database) == ["b", "duplicate"]
