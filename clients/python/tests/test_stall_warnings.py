"""Set-ups that can stall under load are reported on their first request, once, and are not rejected."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from importlib.util import find_spec
from pathlib import Path

import django_support
import pytest
from comparison import add, engine, new_key
from django.db import connections
from django.http import HttpResponse
from pg_idempotency.django import idempotent
from rules_support import serve  # noqa: F401
from sqlalchemy import NullPool, create_engine, text

SHARED_POOL = "another connection from the pool"


def reading_on(other):
    def handler(session):
        add(session, new_key()["Idempotency-Key"])
        session.commit()
        with other.connect() as connection:
            connection.execute(text("SELECT 1"))

    return handler


def test_read_on_the_requests_pool(serve, logged):  # noqa: F811
    send = serve(reading_on(engine))
    assert send({}).status_code == 201 and not logged(SHARED_POOL)
    for _ in range(2):
        assert send(new_key()).status_code == 201
        (warning,) = logged(SHARED_POOL)
    assert 'mode="attempt"' in warning


def test_read_on_another_pool(serve, logged):  # noqa: F811
    assert serve(reading_on(create_engine(engine.url, poolclass=NullPool)))(new_key()).status_code == 201
    assert not logged(SHARED_POOL)


@pytest.mark.parametrize("is_pooled", [False, True])
def test_read_on_the_pool_of_django(database, logged, is_pooled):
    def read():
        connection = connections["default"]
        connection.ensure_connection()
        # The package reads only this setting, so the test needs neither Django 5.1 nor psycopg_pool.
        with pytest.MonkeyPatch.context() as patch, connection.cursor() as cursor:
            patch.setitem(connection.settings_dict["OPTIONS"], "pool", is_pooled)
            cursor.execute("SELECT 1")
        connection.close()

    @idempotent(scope=lambda _: "ada", mode="transaction", unused_transaction="ignore")
    def view(_request):
        with ThreadPoolExecutor() as threads:
            threads.submit(copy_context().run, read).result()
        return HttpResponse()

    assert django_support.sender(view)(new_key()).status_code == 200
    assert len(logged(SHARED_POOL)) == is_pooled


@pytest.mark.skipif(not find_spec("gevent"), reason="needs gevent")
@pytest.mark.parametrize(
    ("framework", "setup", "remedy"),
    [
        ("flask", "psycopg2", "wait callback"),
        ("flask", "psycopg2 with a callback", None),
        ("flask", "psycopg imported first", "before importing"),
        ("flask", "psycopg", None),
        ("django", "psycopg2", "wait callback"),
        ("django", "psycopg", None),
    ],
)
def test_gevent(database, framework, setup, remedy):
    command = [sys.executable, Path(__file__).with_name("gevent_app.py"), framework, setup]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    result = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=300)
    assert result.stdout.split() == ["201", "201"], result.stderr
    warnings = [line for line in result.stderr.splitlines() if "under gevent" in line]
    assert [remedy in line and 'mode="attempt"' in line for line in warnings] == ([True] if remedy else [])
