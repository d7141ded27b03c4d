"""An error handler's write survives every response. The handler's stay with a 4xx, or if that needs them to."""

from uuid import uuid4

import django_support
import fastapi
import pg_idempotency
import pytest
from adapter_support import ADAPTERS, DJANGO, Writer, django_view, only
from comparison import Entry, add, alternating, compare, engine, events, new_key, reason, rows, run
from django.conf import settings
from django.db import connection, transaction
from django.http import HttpResponse
from ninja import NinjaAPI
from pg_idempotency.django import idempotent
from psycopg.types.json import Jsonb
from rest_framework import exceptions
from rest_framework.views import APIView
from rules_support import fastapi_app, flask_app, send_to
from sqlalchemy import NullPool, create_engine
from sqlalchemy.orm import Session
from werkzeug.exceptions import Forbidden

CONFIGURATION = 500, "configuration"


def forbidding(writer):
    writer.add("a")
    raise writer.forbidden


def forbidding_at_once(writer):
    raise writer.forbidden


def crashing(writer):
    writer.add("a")
    raise LookupError


def auditing(status):
    return lambda writer: writer.add("log") or status


def test_both_writes_stay_with_a_client_error(adapter, database):
    compare(database, adapter(forbidding, auditing(403)), 403, ["a", "log"])


@pytest.mark.parametrize(
    ("adapter", "handler", "status"),
    alternating(ADAPTERS, [forbidding, crashing], [408, 423, 502]),
    indirect=["adapter"],
)
def test_only_the_audit_row_survives_a_rollback(adapter, database, handler, status):
    """The contract lists 423 as transient."""
    assert adapter(handler, auditing(status), operation="picky:v1")(new_key()).status_code == status
    assert rows(database) == ["log"]
    assert events[-1:] == ["log"] and "a" not in events


def test_key_is_free_after_the_audit_row_was_written_again(adapter, database):
    handlers = [lambda writer: writer.add("b") or 201, forbidding]
    send, key = adapter(lambda writer: handlers.pop()(writer), auditing(502)), new_key()
    assert [send(key).status_code for _ in range(2)] == [502, 201]
    assert rows(database) == ["b", "log"]


def test_both_writes_stay_with_a_required_key(adapter, database):
    assert adapter(forbidding, auditing(403), required=True)(new_key()).status_code == 403
    assert rows(database) == ["a", "log"]


def test_audit_row_is_no_write_of_the_handler(adapter, database):
    assert adapter(forbidding_at_once, auditing(403), required=True)(new_key()).status_code == 403
    assert rows(database) == ["log"]


def test_own_exception_keeps_the_writes(adapter, database):
    compare(database, adapter(crashing, lambda _: 403), 403, "a")


def test_own_exception_with_an_audit_row_does_not_hide_the_loss(adapter, database):
    assert reason(adapter(crashing, auditing(403))(new_key())) == CONFIGURATION
    assert rows(database) == ["log"]


def test_write_that_fails_when_it_runs_again_is_an_error(adapter, database, logged):
    def on_error(writer):
        writer.commit("INSERT INTO entry (item) VALUES ((SELECT 'log' FROM entry WHERE item = 'a'))")
        return 502

    assert reason(adapter(forbidding, on_error)(new_key())) == CONFIGURATION
    assert rows(database) == []
    assert logged("an error handler's writes are lost")


LOG = "INSERT INTO entry (item) VALUES ('log')"
DETAIL = "INSERT INTO entry (item) VALUES (concat('of ', CAST(:id AS int)))"
ID_SOURCES = {
    "returning": lambda writer: writer.commit(f"{LOG} RETURNING id"),
    "query": lambda writer: writer.commit(LOG) or writer.commit("SELECT id FROM entry WHERE item = 'log'"),
}


def relating(status, source="returning"):
    return lambda writer: writer.commit(DETAIL, id=ID_SOURCES[source](writer)) or status


def detail(database):
    return database.execute("SELECT 'of ' || id FROM entry WHERE item = 'log'").fetchone()[0]


@pytest.mark.parametrize(
    ("adapter", "source", "status"), alternating(ADAPTERS, ID_SOURCES, [403, 408, 502]), indirect=["adapter"]
)
def test_related_rows_commit_with_the_request(adapter, database, status, source):
    send, key = adapter(forbidding, relating(status, source)), new_key()
    first, retry = send(key), send(key)
    assert rows(database) == ["a", "log", detail(database)]
    assert (first.status_code, retry.status_code, events) == (status, status, ["a"])
    assert "idempotent-replayed" in retry.headers


def test_related_rows_commit_with_a_response_that_counts_as_a_failure(adapter, database):
    assert adapter(forbidding, relating(200), is_failure=lambda _: True)(new_key()).status_code == 200
    assert rows(database) == ["a", "log", detail(database)]


def test_related_rows_of_a_transient_status_are_an_error(adapter, database):
    assert reason(adapter(forbidding, relating(423), operation="picky:v1")(new_key())) == CONFIGURATION
    assert rows(database) == []


def test_unrelated_rows_survive_a_rollback_alone(adapter, database):
    def on_error(writer):
        name = writer.commit("SELECT 'log'")
        writer.commit("INSERT INTO entry (item) VALUES (:name) RETURNING item", name=name)
        writer.commit("INSERT INTO entry (item) VALUES (:name) RETURNING id", name=f"{name} again")
        writer.commit("INSERT INTO entry (item) VALUES ('more')")
        return 502

    assert adapter(forbidding, on_error)(new_key()).status_code == 502
    assert rows(database) == ["log", "log again", "more"]


@only(list(DJANGO)[1:])
def test_related_rows_commit_with_atomic_requests(adapter, database, monkeypatch):
    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    assert adapter(crashing, relating(502))(new_key()).status_code == 502
    assert rows(database) == ["a", "log", detail(database)]


def test_write_does_not_run_again_if_the_exception_names_a_transient_status(adapter, database):
    def on_error(writer):
        writer.commit("INSERT INTO entry (item) SELECT 'log' FROM nextval('runs')")
        return 403

    pg_idempotency.configure_operation(database, "lenient:v1", transient_statuses=[403])
    database.execute("DROP SEQUENCE IF EXISTS runs; CREATE SEQUENCE runs; GRANT USAGE ON runs TO shop")
    assert adapter(forbidding, on_error, operation="lenient:v1")(new_key()).status_code == 403
    assert (rows(database), database.execute("SELECT last_value FROM runs").fetchone()) == (["log"], (1,))


@only(list(DJANGO)[1:])
@pytest.mark.parametrize("handler", [forbidding, crashing])
def test_audit_row_survives_with_atomic_requests(adapter, database, monkeypatch, handler):
    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    assert adapter(handler, auditing(502))(new_key()).status_code == 502
    assert (rows(database), events) == (["log"], ["log"])


@only(list(DJANGO)[1:])
def test_audit_row_with_atomic_requests_is_no_write_of_the_view(adapter, database, monkeypatch):
    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    send, key = adapter(forbidding_at_once, auditing(403), required=True), new_key()
    for _ in range(2):  # Nothing is stored, so the error handler runs again.
        database.execute("DELETE FROM entry")
        assert (send(key).status_code, rows(database)) == (403, ["log"])


@only(["ninja"])
def test_callback_with_atomic_requests_is_no_work_of_the_view(adapter, monkeypatch):
    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    send = adapter(forbidding_at_once, lambda writer: writer.notify("log") or 403, required=True)
    assert (send(new_key()).status_code, events) == (403, ["log"])


@pytest.mark.parametrize("error", [LookupError, exceptions.PermissionDenied])
def test_audit_row_survives_in_a_block_around_a_rest_framework_view(database, error):
    class View(APIView):
        post = staticmethod(django_view(forbidding, error()))

        def get_exception_handler(self):
            return lambda *_: HttpResponse(status=auditing(500)(Writer(None)))

    send = django_support.sender(transaction.atomic(View.as_view()))
    for headers, expected in ({}, ["a", "log"]), (new_key(), ["log"]):
        outcome = run(database, send, headers)
        assert (outcome.status, outcome.rows, outcome.events) == (500, expected, expected)


@only(DJANGO)
@pytest.mark.parametrize("handler", [forbidding, crashing])
@pytest.mark.parametrize("audits", [False, True])
def test_error_handlers_callback_survives_a_rollback(adapter, database, handler, audits):
    send = adapter(handler, lambda writer: writer.notify("alert") or (auditing(502)(writer) if audits else 502))
    assert (send(new_key()).status_code, events) == (502, ["alert", *["log"] * audits])


def test_error_handlers_callback_is_no_lost_write(database):
    """The decorator's callback precedes its write, which frees the key."""

    def view(request):
        try:
            return django_view(forbidding_at_once, LookupError())(request)
        except LookupError:
            Writer(None).notify("alert")
            return HttpResponse(status=auditing(402)(Writer(None)))

    outcome = run(database, django_support.sender(view), new_key())
    assert (outcome.status, outcome.rows, outcome.events) == (402, ["log"], ["alert", "log"])


@only(DJANGO)
def test_redirect_does_not_hide_a_lost_callback(adapter, database):
    send = adapter(lambda writer: writer.notify("mail") or {}["missing"], auditing(303))
    assert reason(send(new_key())) == CONFIGURATION
    assert (rows(database), events) == ([], [])


def failing_after_the_method(create, on_error):
    class View(APIView):
        def post(self, request):
            return create(request)["missing"]

        def get_exception_handler(self):
            return on_error

    return View.as_view()


def failing_in_serialization(create, on_error):
    api = NinjaAPI(urls_namespace=uuid4().hex, docs_url=None, openapi_url=None)
    api.post("", response=int)(create)
    api.add_exception_handler(Exception, on_error)
    return api.urls[0][0].callback


@pytest.mark.parametrize("serve", [failing_after_the_method, failing_in_serialization])
@pytest.mark.parametrize("status", [409, 500])
def test_audit_row_survives_an_exception_after_the_view(database, serve, status):
    @idempotent(scope=lambda _: "ada", mode="transaction")
    def create(request):
        return Writer(None).add("a") or {}

    send = django_support.sender(serve(create, lambda *_: HttpResponse(status=auditing(status)(Writer(None)))))
    outcome, kept = run(database, send, new_key()), ["a", "log"] if status == 409 else ["log"]
    assert (outcome.status, outcome.rows, outcome.events) == (status, kept, kept)


def committing_then_forbidding(session):
    add(session)
    session.commit()
    raise Forbidden


@pytest.mark.parametrize("flushes", [False, True])
def test_teardown_commits_the_audit_rows_after_a_server_error(database, flushes):
    def on_error(_):
        with app.session.begin_nested() as savepoint:
            add(app.session, "undone")
            savepoint.rollback()
        app.session.add_all([Entry(item="log 1"), Entry(item="log 2 %")])
        if flushes:
            app.session.flush()
        return "", 502

    database.execute("DELETE FROM entry")
    app = flask_app(committing_then_forbidding, commits_later=True)
    app.register_error_handler(Forbidden, on_error)
    assert send_to(app)(new_key()).status_code == 502
    assert rows(database) == ["log 1", "log 2 %"]


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_teardown_commits_related_rows_after_a_server_error(database, driver):
    def on_error(_):
        app.session.add(log := Entry(item="log"))
        app.session.flush()
        app.session.add(Entry(item=f"of {log.id}"))
        return "", 502

    database.execute("DELETE FROM entry")
    bind = create_engine(f"postgresql+{driver}://shop@", poolclass=NullPool)
    app = flask_app(committing_then_forbidding, commits_later=True, bind=bind)
    app.register_error_handler(Forbidden, on_error)
    assert send_to(app)(new_key()).status_code == 502
    assert rows(database) == ["a", "log", detail(database)]


def test_teardown_commits_the_audit_row_after_a_transient_status(database):
    database.execute("DELETE FROM entry")
    app = flask_app(committing_then_forbidding, commits_later=True, operation="picky:v1")
    app.register_error_handler(Forbidden, lambda _: app.session.add(Entry(item="log")) or ("", 423))
    assert (send_to(app)(new_key()).status_code, rows(database)) == (423, ["log"])


def test_second_session_in_autocommit_mode_does_not_wait_for_the_request(database):
    def on_error(*_):
        with Session(engine.execution_options(isolation_level="AUTOCOMMIT")) as session:
            add(session)
        return fastapi.Response(status_code=502)

    database.execute("DELETE FROM entry")
    app = fastapi_app(committing_then_forbidding)
    app.add_exception_handler(403, on_error)
    assert send_to(app)(new_key()).status_code == 502
    assert rows(database) == ["a"]


@only(["django"])
@pytest.mark.parametrize("is_related", [False, True])
def test_rows_of_the_django_orm(adapter, database, is_related):
    def on_error(_):
        log = django_support.add("log")
        assert "log" in [each.item for each in type(log).objects.filter(item="log").iterator()]
        with connection.cursor() as cursor:
            details = Jsonb({"text": "." * 50, "of": log.pk if is_related else None})
            cursor.execute("INSERT INTO entry (item) VALUES (concat('of ', %s ->> 'of'))", [details])
        return 502

    assert adapter(forbidding, on_error)(new_key()).status_code == 502
    assert rows(database) == (["a", "log", detail(database)] if is_related else ["log", "of "])


@only([*DJANGO, "flask", "fastapi", "fastapi_on_connection"])
@pytest.mark.parametrize("handler", [forbidding, crashing])
def test_copied_audit_row_survives_a_server_error(adapter, database, handler):
    assert adapter(handler, lambda writer: writer.copy("log") or 502)(new_key()).status_code == 502
    assert "log" in rows(database)


@only(["flask"])
def test_read_on_the_connection_is_no_audit_row(adapter, database):
    def on_error(writer):
        writer.session.connection().exec_driver_sql("SELECT 1")
        writer.session.commit()
        return 502

    assert (adapter(crashing, on_error)(new_key()).status_code, rows(database)) == (502, [])


@only(["flask"])
def test_audit_row_of_consume_survives_a_rollback_alone(adapter, database):
    def on_error(writer):
        pg_idempotency.consume(writer.session, "audit", str(new_key()), {}, lambda *_: add(writer.session, "log"))
        writer.session.commit()
        return 502

    assert (adapter(forbidding, on_error)(new_key()).status_code, rows(database)) == (502, ["log"])
