"""The SQL edition's replay writes WAL if there is a synchronous standby. Its response must wait for that commit."""

import os

import django_support
import pytest
from adapter_support import django_view
from comparison import add, new_key, rows
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext
from rest_framework.views import APIView
from round_trip_support import django, engine_of, fastapi, flask, insert_and_commit, outline
from rules_support import flask_app, send_to

pytestmark = pytest.mark.skipif(os.environ.get("EDITION") == "extension", reason="the extension waits by itself")


@pytest.fixture(autouse=True)
def standby(database):
    """Makes the functions behave as with a standby. A real one would stall the other tests of this server."""
    original = database.execute("SELECT pg_get_functiondef('idempotency.idempotency_await_standbys'::regproc)")
    original = original.fetchone()[0]
    changed = original.replace("current_setting('synchronous_standby_names'::text)", "'standby'")
    assert changed != original
    database.execute(changed)
    yield
    database.execute(original)


@pytest.mark.parametrize(("serve", "driver"), [(flask, "psycopg"), (flask, "psycopg2"), (fastapi, "asyncpg")])
def test_replay_commits(wire, serve, driver):
    with serve(wire, driver) as send:
        send(key := new_key())
        wire.take()
        assert "idempotent-replayed" in send(key).headers
        assert "COMMIT" in outline(wire.take()).partition("reserve")[2]


@pytest.mark.parametrize("serve", [flask, django])
def test_replay_whose_commit_fails_is_not_acknowledged(wire, serve):
    outcomes = []
    with serve(wire, "psycopg", on_outcome=lambda event: outcomes.append(event.outcome)) as send:
        send(key := new_key())
        wire.lose = "COMMIT"
        assert send(key).status_code >= 500
    assert outcomes[-1] != "replayed"


def test_replay_does_not_commit_earlier_work(database, wire):
    with engine_of(wire) as engine:
        app = flask_app(insert_and_commit, bind=engine)
        send_to(app)(key := new_key())
        app.before_request_funcs[None] = [lambda: add(app.session, "login")]
        wire.take()
        assert "idempotent-replayed" in send_to(app)(key).headers
        assert "COMMIT" in outline(wire.take())
    assert "login" not in rows(database)


def test_replay_commits_after_the_rollback_of_an_outer_block(database):
    class View(APIView):
        post = staticmethod(transaction.atomic(django_view(lambda _: django_support.add(str(key)) and 201, None)))

    send, key = django_support.sender(View.as_view()), new_key()
    send(key)
    with CaptureQueriesContext(connection) as queries:
        assert "idempotent-replayed" in send(key).headers
    assert "pg_logical_emit_message" in queries[-1]["sql"]
