"""A 4xx keeps the writes that the handler has committed, as it does without a key, and otherwise stores nothing."""

from contextlib import suppress
from functools import partial

import django_support
import fastapi
import psycopg
import pytest
from adapter_support import DJANGO, SQLALCHEMY, Writer, django_view, only
from comparison import Entry, add, compare, engine, events, new_key, reason, rows
from django.conf import settings
from django.db import IntegrityError, connections, transaction
from django.test import RequestFactory
from rest_framework.views import APIView
from rules_support import fastapi_app, flask_app, send_to
from sqlalchemy import exc, text
from sqlalchemy.orm import Session
from test_fastapi_comparison import S, application, closing, in_engine_block
from werkzeug.exceptions import Forbidden

CONFIGURATION = 500, "configuration"
TRANSIENT = {"operation": "picky:v1"}
"""Its contract lists 423 as transient."""
WRITE, CALL = "INSERT INTO entry (item) VALUES ('a')", "SELECT add_entry('a')"
NO_ROWS = "UPDATE public.entry SET item = 'b' WHERE false"
endings = pytest.mark.parametrize("ending", ["raised", "returned"])
writes = pytest.mark.parametrize("write", [WRITE, CALL], ids=["insert", "function"])


def forbidding(ending, *statements):
    def handler(writer):
        for statement in statements:
            writer.commit(statement)
        if ending == "raised":
            raise writer.forbidden
        return 403

    return handler


@endings
@writes
def test_committed_write_stays(adapter, database, ending, write):
    compare(database, adapter(forbidding(ending, write)), 403, "a")


@endings
def test_nothing_is_stored_without_a_write(adapter, database, ending):
    compare(database, adapter(forbidding(ending, "SELECT 1")), 403, "", stored=False)


@endings
def test_write_that_finds_no_row_counts_as_none(adapter, database, ending):
    handler = forbidding(ending, "SELECT pg_advisory_xact_lock(1)", NO_ROWS)
    compare(database, adapter(handler), 403, "", stored=False)


def notifying(ending):
    return lambda writer: writer.notify("job") or forbidding(ending)(writer)


@endings
def test_committed_callback_runs_once(adapter, database, ending):
    compare(database, adapter(notifying(ending)), 403, "")


@endings
def test_committed_callback_runs_once_with_a_required_key(adapter, ending):
    assert adapter(notifying(ending), required=True)(new_key()).status_code == 403
    assert events == ["job"]


def test_function_writes_to_a_table_in_which_another_statement_finds_no_row(adapter, database):
    compare(database, adapter(forbidding("returned", NO_ROWS, CALL)), 403, "a")


@only(["django"])
def test_unseen_write_after_a_statement_that_finds_no_row(adapter, database):
    def handler(writer):
        writer.commit("DELETE FROM orders WHERE false")
        with writer.connection.cursor() as cursor:
            cursor.callproc("add_entry", ["a"])
        return 403

    compare(database, adapter(handler), 403, "a")


@only([*DJANGO, "flask", "fastapi"])
@endings
@pytest.mark.parametrize("order", [1, -1], ids=["copy last", "copy first"])
def test_copy_into_a_table_in_which_a_statement_finds_no_row(adapter, database, ending, order):
    def handler(writer):
        for step in [lambda: writer.commit("DELETE FROM entry WHERE false"), lambda: writer.copy("a")][::order]:
            step()
        return forbidding(ending)(writer)

    compare(database, adapter(handler), 403, "a")


def test_insert_of_an_earlier_request_is_no_write(adapter, database):
    """The server's counters still include it."""
    handlers = [forbidding("returned", NO_ROWS)] * 2 + [forbidding("returned", WRITE)]
    send, key = adapter(lambda writer: handlers.pop()(writer)), new_key()
    assert [send(each).status_code for each in (new_key(), key, key)] == [403] * 3
    assert not handlers


@only([*DJANGO, "flask", "fastapi", "fastapi_asyncpg"])
def test_insert_of_an_earlier_request_into_a_large_table_is_no_write(adapter, database):
    database.execute("DROP TABLE IF EXISTS large; CREATE TABLE large AS SELECT generate_series(1, 40000) AS n")
    database.execute("GRANT ALL ON large TO shop")
    handlers = [forbidding("returned", "DELETE FROM large WHERE false")] * 2
    handlers += [forbidding("returned", "INSERT INTO large VALUES (0)")] * 2
    send, key = adapter(lambda writer: handlers.pop()(writer)), new_key()
    assert [send(each).status_code for each in (new_key(), new_key(), key, key)] == [403] * 4
    assert not handlers


@only(DJANGO)
@endings
def test_copy_before_a_failed_statement_stays(adapter, database, ending):
    def handler(writer):
        writer.copy("a")
        with suppress(IntegrityError):
            writer.commit(WRITE)
        return forbidding(ending)(writer)

    compare(database, adapter(handler), 403, "a")


@only(["django"])
def test_copy_that_fails_is_no_write(adapter, database):
    def handler(writer):
        with suppress(psycopg.IntegrityError):
            writer.copy(None)
        return 400

    compare(database, adapter(handler), 400, "", stored=False)


@only(["django"])
def test_copy_to_the_client_is_no_write(adapter, database):
    def handler(writer):
        with writer.connection.cursor() as cursor, cursor.copy("COPY (SELECT 1 FROM pg_am) TO STDOUT") as copy:
            assert list(copy)
        return 404

    compare(database, adapter(handler), 404, "", stored=False)


@only(["django"])
def test_copy_to_the_client_before_a_failed_statement_loses_nothing(adapter):
    def handler(writer):
        with writer.connection.cursor() as cursor, cursor.copy("COPY (SELECT 1 AS stdin_size) TO STDOUT") as copy:
            assert list(copy)
        with suppress(IntegrityError):
            writer.commit("INSERT INTO entry (item) VALUES (NULL)")
        return 409

    assert adapter(handler)(new_key()).status_code == 409


@only(["django"])
def test_copy_is_seen_through_django_db_connection_pool(adapter, database):
    def handler(writer):
        writer.copy("a")
        with suppress(IntegrityError):
            writer.commit(WRITE)
        return 403

    backend = pytest.importorskip("dj_db_conn_pool.backends.postgresql.base")
    pools, original = pytest.importorskip("dj_db_conn_pool.core").pool_container, connections["default"]
    connections["default"] = backend.DatabaseWrapper(original.settings_dict)
    try:
        assert adapter(handler)(new_key()).status_code == 403
        assert rows(database) == ["a"]
    finally:
        connections["default"].close()
        connections["default"] = original
        pools.pop("default").dispose()


@only(["flask"])
def test_copy_into_a_table_whose_rows_the_role_cannot_read(adapter, database):
    def handler(writer):
        writer.commit("INSERT INTO inbox SELECT 'a' WHERE false")
        with writer.session.connection().connection.cursor().copy("COPY inbox FROM STDIN") as copy:
            copy.write_row(["a"])
        writer.session.commit()
        return 403

    database.execute("CREATE TABLE inbox (item text); GRANT INSERT ON inbox TO shop")
    assert adapter(handler)(new_key()).status_code == 403
    assert database.execute("SELECT item FROM inbox").fetchall() == [("a",)]


@only(DJANGO)
@endings
def test_atomic_requests(adapter, database, monkeypatch, request, ending):
    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    # Only django-ninja commits the request's transaction after an exception.
    is_kept = ending == "returned" or request.node.callspec.params["adapter"] == "ninja"
    compare(database, adapter(forbidding(ending, WRITE)), 403, "a" * is_kept, stored=is_kept)


def test_decorator_can_write_after_an_unstored_response_with_atomic_requests(database, monkeypatch):
    def audited(request):
        response = django_view(lambda _: 404, None)(request)
        Writer(None).commit(WRITE)
        return response

    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    database.execute("DELETE FROM entry")
    assert (django_support.sender(audited)(new_key()).status_code, rows(database)) == (404, ["a"])


SET_TENANT, ADD_TENANT = "SET LOCAL app.tenant = 'a'", "INSERT INTO entry (item) VALUES (current_setting('app.tenant'))"


@pytest.mark.parametrize("status", [404, 503])
def test_decorator_keeps_its_setting_after_an_unstored_response_with_atomic_requests(database, monkeypatch, status):
    def as_tenant(request):
        Writer(None).commit(SET_TENANT)
        response = django_view(lambda _: status, None)(request)
        Writer(None).commit(ADD_TENANT)
        return response

    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    database.execute("DELETE FROM entry")
    assert (django_support.sender(as_tenant)(new_key()).status_code, rows(database)) == (status, ["a"])


def test_view_can_write_after_a_decorator_has_released_its_savepoint_with_atomic_requests(database, monkeypatch):
    class View(APIView):
        protected = staticmethod(django_view(lambda _: 404, None))

        def post(self, request):
            savepoint = transaction.savepoint()
            response = self.protected(request)
            transaction.savepoint_commit(savepoint)
            return response

        def dispatch(self, request):
            response = super().dispatch(request)
            Writer(None).commit(WRITE)
            return response

    monkeypatch.setitem(settings.DATABASES["default"], "ATOMIC_REQUESTS", True)
    database.execute("DELETE FROM entry")
    assert (django_support.sender(View.as_view())(new_key()).status_code, rows(database)) == (404, ["a"])


def test_dependency_keeps_its_setting_after_an_unstored_response(database):
    def as_tenant():
        with Session(engine) as session, session.begin():
            session.execute(text(SET_TENANT))
            yield session
            session.execute(text(ADD_TENANT))

    compare(database, send_to(fastapi_app(lambda _: 404, session=as_tenant)), 404, "a", stored=False)


def test_dependency_can_write_in_its_block_after_an_unstored_response(database):
    def audited():
        with Session(engine) as session, session.begin():
            yield session
            add(session)

    send, key = send_to(fastapi_app(lambda _: 404, session=audited)), new_key()
    for _ in range(2):
        database.execute("DELETE FROM entry")
        assert ("idempotent-replayed" in send(key).headers, rows(database)) == (False, ["a"])


def test_block_that_commits_after_an_exception_does_not_hide_the_loss(database):
    def keeping():
        with Session(engine) as session:
            session.begin()
            try:
                yield session
            finally:
                session.commit()

    def handler(session):
        add(session)
        raise Forbidden

    database.execute("DELETE FROM entry")
    assert reason(send_to(fastapi_app(handler, session=keeping))(new_key())) == CONFIGURATION


@endings
def test_option_rolls_back(adapter, database, ending):
    send = adapter(forbidding(ending, WRITE), rollback_client_errors=True)
    compare(database, send, 403, "a", stored=False, keyed_rows="")


@endings
def test_required_key_keeps_a_committed_write(adapter, database, ending):
    send, key = adapter(forbidding(ending, WRITE), required=True), new_key()
    first, retry = send(key), send(key)
    assert first.status_code == retry.status_code == 403
    assert "idempotent-replayed" in retry.headers
    assert rows(database) == ["a"]


@endings
def test_required_key_with_the_option(adapter, database, ending):
    send = adapter(forbidding(ending, WRITE), required=True, rollback_client_errors=True)
    assert send(new_key()).status_code == 403
    assert rows(database) == []


@endings
def test_required_key_without_a_write(adapter, ending):
    assert adapter(forbidding(ending, NO_ROWS), required=True)(new_key()).status_code == 403


def test_transient_status_rolls_back_without_an_error(adapter, database):
    send = adapter(lambda writer: writer.add("a") or 423, required=True, **TRANSIENT)
    assert send(new_key()).status_code == 423
    assert rows(database) == []


def after_a_violation(status, *statements):
    def handler(writer):
        with suppress(IntegrityError, exc.IntegrityError):
            for statement in *statements, "INSERT INTO entry (item) VALUES (NULL)":
                writer.commit(statement)
        return status

    return handler


@pytest.mark.parametrize(("status", "write"), [(403, WRITE), (403, CALL), (200, WRITE)])
def test_commits_stay_after_a_failed_statement(adapter, database, status, write):
    compare(database, adapter(after_a_violation(status, write)), status, "a")


@pytest.mark.parametrize("earlier_commits", [[], ["a"]])
def test_commit_in_after_request_still_fails_after_a_failed_flush(database, earlier_commits):
    def handler(session):
        for item in earlier_commits:
            add(session, item)
            session.commit()
        session.add(Entry(item=None))
        with suppress(exc.IntegrityError):
            session.flush()

    @(app := flask_app(handler)).after_request
    def commit(response):
        if response.status_code < 400:
            app.session.commit()
        return response

    compare(database, send_to(app), 500, earlier_commits, stored=False, keyed_rows="")


@only(SQLALCHEMY)
def test_commit_of_an_aborted_transaction_undoes_only_that_transaction(adapter, database):
    def handler(writer):
        writer.commit(WRITE)
        add(writer.session, "b")
        with suppress(exc.DBAPIError):
            writer.session.execute(text("SELECT 1 / 0"))
        writer.session.commit()
        return 201

    compare(database, adapter(handler), 201, "a")


@only(["fastapi_asyncpg"])
def test_commit_keeps_a_write_after_an_error_of_the_driver_itself(adapter, database):
    def handler(writer):
        add(writer.session)
        with suppress(exc.DBAPIError):
            writer.session.execute(text("SELECT CAST(:number AS integer)"), {"number": "x"})
        writer.session.commit()
        return 201

    compare(database, adapter(handler), 201, "a")


def test_release_of_an_aborted_savepoint_still_fails(database):
    def handler(session):
        with session.begin_nested(), suppress(exc.DataError):
            session.execute(text("SELECT 1 / 0"))

    compare(database, send_to(flask_app(handler)), 500, "", stored=False)


@only(DJANGO)
def test_failed_statement_after_a_function_that_cannot_write(adapter, database):
    compare(database, adapter(after_a_violation(403, "SELECT random()")), 403, "", stored=False)


def test_transient_status_after_a_failed_statement(adapter, database):
    assert adapter(after_a_violation(423, WRITE), **TRANSIENT)(new_key()).status_code == 423
    assert rows(database) == []


def test_handler_for_all_exceptions_in_fastapi_does_not_hide_the_loss(database):
    def handler(session):
        add(session, *new_key().values())
        session.commit()
        raise LookupError

    app = fastapi_app(handler)
    app.add_exception_handler(Exception, lambda *_: fastapi.Response(status_code=403))
    response = send_to(app)(new_key())
    assert reason(response) == CONFIGURATION
    assert "retry" not in response.text


def always_committing():
    with Session(engine) as session:
        try:
            yield session
        finally:
            session.commit()


@pytest.mark.parametrize("write", [add, lambda session: session.add(Entry(item="a"))], ids=["flushed", "unflushed"])
@pytest.mark.parametrize("framework", ["flask", "fastapi"])
def test_clean_up_commits_after_a_raised_error(database, framework, write):
    def handler(session):
        write(session)
        raise Forbidden

    if framework == "flask":
        app = flask_app(handler, commits_later=True)
    else:
        app = fastapi_app(handler, session=always_committing)
    compare(database, send_to(app), 403, "a")


def test_uncommitted_write_of_authentication_is_not_kept(database):
    def scope(session: S):
        add(session)
        return "ada"

    app = application(lambda: fastapi.Response(status_code=403), closing, scope)
    compare(database, send_to(app), 403, "", stored=False)


def test_flushed_write_in_the_applications_transaction_stays(database):
    app = fastapi_app(lambda session: add(session) or 403, session=in_engine_block)
    compare(database, send_to(app), 403, "a")


def test_commit_in_the_transaction_of_a_test_stays(database):
    def handler(session):
        add(session)
        session.commit()
        raise Forbidden

    def joining():
        with Session(connection, join_transaction_mode="create_savepoint") as session:
            yield session

    database.execute("DELETE FROM entry")
    with engine.connect() as connection, connection.begin():
        assert send_to(fastapi_app(handler, session=joining))(new_key()).status_code == 403
        assert connection.scalars(text("SELECT item FROM entry")).all() == ["a"]


@pytest.mark.parametrize("commits", [False, True])
def test_middleware_decides_about_its_own_transaction(database, commits):
    def from_middleware(request: fastapi.Request):
        return request.state.session

    app = fastapi_app(lambda session: add(session) or 403, session=from_middleware)

    @app.middleware("http")
    async def in_transaction(request, call_next):
        with Session(engine) as request.state.session:
            request.state.session.begin()
            response = await call_next(request)
            if commits:
                request.state.session.commit()
        return response

    compare(database, send_to(app), 403, "a" * commits, stored=commits)


@pytest.fixture
def in_test_case(database):
    """Has written a row in a block like that of Django's TestCase."""
    database.execute("DELETE FROM entry")
    block = transaction.atomic()
    block._from_testcase = True
    with block:
        django_support.add("fixture")
        yield
        transaction.set_rollback(True)


@pytest.mark.parametrize(("statement", "retry"), [("SELECT 1", 201), (NO_ROWS, 201), (WRITE, 403), (CALL, 403)])
def test_fixture_of_a_test_case_is_no_write_of_the_view(in_test_case, statement, retry):
    handlers = [lambda writer: writer.commit(WRITE) or 201, forbidding("returned", statement)]
    view = django_view(lambda writer: handlers.pop()(writer), None)
    request = partial(RequestFactory().post, "/", headers=new_key())
    assert [view(request()).status_code for _ in range(2)] == [403, retry]


def test_fixture_of_a_test_case_does_not_hide_an_unused_transaction(in_test_case):
    view = django_view(lambda _: 201, None, unused_transaction="error")
    assert view(RequestFactory().post("/", headers=new_key())).status_code == 500
