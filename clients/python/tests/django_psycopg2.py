"""Runs the case that the argument names, with Django on psycopg2. See test_django_autocommit.py."""

import os
import sys
from contextlib import suppress
from unittest.mock import patch

import django
import psycopg
import psycopg2.extras
import pytest
from django.conf import settings

admin = psycopg.connect(autocommit=True)
sys.modules["psycopg"] = None
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "USER": "shop"}
settings.configure(ALLOWED_HOSTS=["testserver"], SECRET_KEY="test", DATABASES={"default": database})
django.setup()

# ruff: noqa: E402
import pg_idempotency
from django.db import IntegrityError, ProgrammingError, connection, transaction
from django.http import HttpResponse
from django_support import add, sender
from pg_idempotency.django import idempotent

INSERT = "INSERT INTO entry (item) VALUES (%s)"
KEY = os.urandom(16).hex()


def send(handler):
    view = idempotent(scope=lambda _: "ada", mode="transaction")(lambda _: HttpResponse(status=handler()))
    return sender(view)({"Idempotency-Key": KEY}).status_code


def rows():
    return [item for (item,) in admin.execute("SELECT item FROM entry ORDER BY item")]


def unseen_cursor():
    return connection.connection.cursor(cursor_factory=psycopg2.extras.DictCursor)


def unseen_write_in_a_failed_block():
    def handler():
        unseen_cursor().execute(INSERT, ["a"])
        with suppress(LookupError), transaction.atomic(savepoint=False):
            unseen_cursor().execute(INSERT, ["b"])
            add("c")
            raise LookupError
        return 200

    assert send(handler) == 200
    assert rows() == ["a"]


def failed_executemany():
    def handler():
        with pytest.raises(IntegrityError), connection.cursor() as cursor:
            cursor.executemany(INSERT, [["a"], ["b"], ["a"]])
        return 409

    assert send(handler) == 409
    assert rows() == ["a", "b"]


def query_between_rows():
    def items():
        for item in "aba":
            connection.cursor().execute("SELECT 1")
            yield [item]

    def handler():
        with pytest.raises(IntegrityError), connection.cursor() as cursor:
            cursor.executemany(INSERT, items())
        return 409

    assert send(handler) == 409
    assert rows() == ["a", "b"]


def rows_from_a_failed_block():
    def items():
        with transaction.atomic(savepoint=False):
            yield from (["a"], ["b"])
            raise LookupError

    def handler():
        with pytest.raises(LookupError), connection.cursor() as cursor:
            cursor.executemany(INSERT, items())
        add("c")
        return 409

    assert send(handler) == 409
    assert rows() == ["c"]


def syntax_error_in_a_later_row():
    def handler():
        with pytest.raises(ProgrammingError), connection.cursor() as cursor:
            cursor.executemany("INSERT INTO entry (item) SELECT %s WHERE 1 IN %s", [["a", (1,)], ["b", ()]])
        return 409

    assert send(handler) == 409
    assert rows() == ["a"]


def drivers_executemany():
    """Its earlier rows are lost, so the status must not stay."""

    def handler():
        with pytest.raises(psycopg2.IntegrityError):
            connection.connection.cursor().executemany(INSERT, [["a"], ["a"]])
        return 409

    assert send(handler) == 500
    assert rows() == []


def failure_before_commit():
    def failing(row):
        with suppress(psycopg2.DataError):
            unseen_cursor().execute("SELECT 1 / 0")
        return row

    def work(_):
        add()
        transaction.on_commit(lambda: add("callback"))

    with patch.object(pg_idempotency.Outcome, "of", failing):
        with pytest.raises(pg_idempotency.ConfigurationError, match="nothing was committed"):
            pg_idempotency.once(connection, "ada", "work:v1", KEY, None, work)
    assert rows() == []
    pg_idempotency.once(connection, "ada", "work:v1", KEY, None, work)
    assert rows() == ["a", "callback"]


globals()[sys.argv[1]]()
