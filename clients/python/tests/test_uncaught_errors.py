"""An uncaught error for which the package has a 4xx reaches the error handlers. That 4xx replaces only a 500."""

from contextlib import suppress

import anyio
import django_support
import fastapi
import flask
import pg_idempotency
import pytest
from adapter_support import DJANGO, Writer, django_view, only
from comparison import Entry, add, compare, engine, events, new_key, reason, rows
from django.conf import settings
from django.core.exceptions import PermissionDenied
from django.db import connections, transaction
from django.http import HttpResponse
from django.test import Client, RequestFactory
from fastapi.middleware.cors import CORSMiddleware
from fastapi.testclient import TestClient
from pg_idempotency.fastapi import Idempotency
from rest_framework.views import APIView
from rules_support import fastapi_app, flask_app, send_to
from sqlalchemy import text
from sqlalchemy.orm import Session
from test_fastapi_comparison import S, application, closing, get_session, in_block, in_engine_block

CONFIGURATION, POOR = (500, "configuration"), (403, "insufficient_balance")
WRITE = "INSERT INTO entry (item) VALUES ('a')"


@pytest.fixture(autouse=True)
def no_entries(database):
    database.execute("DELETE FROM entry")


def raise_insufficient_balance(_):
    raise pg_idempotency.InsufficientBalanceError("insufficient balance")


def send_bad_value(writer):
    writer.commit("SELECT CAST('x' AS integer)")


problems = pytest.mark.parametrize(
    ("fail", "expected"),
    [
        (raise_insufficient_balance, (403, "insufficient_balance")),
        (send_bad_value, (400, "invalid_argument")),
    ],
    ids=["raised", "rejected value"],
)


@problems
def test_uncaught_error_keeps_a_committed_write(adapter, database, fail, expected):
    send, key = adapter(lambda writer: writer.add("a") or fail(writer)), new_key()
    first, retry = send(key), send(key)
    assert (reason(first), reason(retry)) == (expected, expected)
    assert retry.headers["Idempotent-Replayed"] == "true"
    assert (rows(database), events) == (["a"], ["a"])


@problems
@pytest.mark.parametrize("undoes_write", [False, True])
def test_error_handler_decides_about_an_error_of_the_package_after_a_write(
    adapter, database, fail, expected, undoes_write
):
    def on_error(writer):
        if undoes_write:
            writer.commit("DELETE FROM entry")
        return 402

    send = adapter(lambda writer: writer.commit(WRITE) or fail(writer), on_error)
    compare(database, send, 402, "" if undoes_write else "a")


@problems
def test_uncaught_error_rolls_back_if_its_error_handler_fails(adapter, database, fail, expected):
    send = adapter(lambda writer: writer.commit(WRITE) or fail(writer), lambda _: 1 / 0)
    with suppress(ZeroDivisionError):  # Flask calls a handler for all exceptions again, and then has no response.
        assert send(new_key()).status_code == 500
    assert rows(database) == []


@only(["django"])
def test_uncaught_error_commits_nothing_of_a_manual_transaction(adapter, database):
    view = django_view(lambda writer: writer.commit(WRITE) or raise_insufficient_balance(writer), None)

    def committing(request):
        transaction.set_autocommit(False)
        try:
            response = view(request)
            transaction.commit()
            return response
        finally:
            transaction.rollback()
            transaction.set_autocommit(True)

    django_support.sender(committing)(new_key())
    assert rows(database) == []


@problems
def test_uncaught_error_frees_the_key_without_a_write(adapter, fail, expected):
    handlers = [lambda _: 201, lambda writer: writer.commit("SELECT random()") and fail(writer)]
    send, key = adapter(lambda writer: handlers.pop()(writer)), new_key()
    assert reason(send(key)) == expected
    assert send(key).status_code == 201


@problems
def test_uncaught_error_follows_rollback_client_errors(adapter, database, fail, expected):
    send = adapter(lambda writer: writer.add("a") or fail(writer), rollback_client_errors=True)
    assert reason(send(new_key())) == expected
    assert (rows(database), events) == ([], [])


@problems
def test_uncaught_error_discards_an_unfinished_transaction(adapter, database, fail, expected):
    def handler(writer):
        writer.add("a")
        if writer.session:
            add(writer.session, "b")
            fail(writer)
        with transaction.atomic():
            writer.add("b")
            fail(writer)

    assert reason(adapter(handler)(new_key())) == expected
    assert (rows(database), events) == (["a"], ["a"])


def test_uncaught_error_does_not_hide_a_failed_commit(adapter, database):
    def handler(writer):
        writer.add("a")
        writer.commit("INSERT INTO seat VALUES (1)")
        raise_insufficient_balance(writer)

    assert reason(adapter(handler)(new_key())) == CONFIGURATION
    assert (rows(database), events) == ([], [])


def test_uncaught_error_that_asks_for_a_retry_rolls_back(adapter, database):
    def handler(writer):
        writer.add("a")
        raise pg_idempotency.InProgressError("an inner key is in use")

    assert reason(adapter(handler)(new_key())) == (409, "in_progress")
    assert (rows(database), events) == ([], [])


def test_uncaught_error_does_not_hide_a_rollback_for_a_dependency_of_fastapi(database):
    def auditing():
        try:
            yield "ada"
        except pg_idempotency.InsufficientBalanceError:
            with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
                connection.execute(text("INSERT INTO entry (item) VALUES ('audit')"))
            raise

    def endpoint(session: S):
        order_without_a_debit(session)

    assert reason(send_to(application(endpoint, closing, auditing))(new_key())) == CONFIGURATION
    assert rows(database) == ["audit"]


def order_without_a_debit(session):
    add(session)
    session.commit()
    raise_insufficient_balance(session)


def test_error_handler_cannot_silently_fail_to_undo_a_write_on_a_second_connection(database):
    def undo(_):
        with engine.begin() as connection:
            connection.execute(text("DELETE FROM entry"))
        return "", 402

    app = flask_app(order_without_a_debit)
    app.register_error_handler(pg_idempotency.InsufficientBalanceError, undo)
    assert reason(send_to(app)(new_key())) == CONFIGURATION
    assert rows(database) == []


def test_transient_error_of_the_package_keeps_its_status_after_an_error_handlers_write(database):
    def audit(error):
        add(app.session, "audit")
        app.session.commit()
        raise error

    database.execute("""SELECT idempotency.configure_operation('poor:v1', '{"transient_statuses": [403]}')""")
    app = flask_app(order_without_a_debit, operation="poor:v1")
    app.register_error_handler(pg_idempotency.InsufficientBalanceError, audit)
    assert reason(send_to(app)(new_key())) == (403, "insufficient_balance")
    assert rows(database) == ["audit"]


def test_uncaught_error_keeps_a_write_of_an_api_view_that_is_called_directly(database):
    class View(APIView):
        post = staticmethod(django_view(lambda it: it.commit(WRITE) or raise_insufficient_balance(it), None))

    assert View.as_view()(RequestFactory().post("/", headers=new_key())).status_code == 403
    assert rows(database) == ["a"]


def failing(fail, written):
    def handler(writer):
        for _ in written:
            writer.commit(WRITE)
        fail(writer)

    return handler


histories = pytest.mark.parametrize("written", ["", "a"], ids=["no write", "a write"])


@pytest.mark.parametrize(("fail", "status"), [(raise_insufficient_balance, 503), (send_bad_value, 402)])
def test_error_handler_decides_without_a_write(adapter, database, fail, status):
    compare(database, adapter(fail, lambda _: status), status, "", stored=False)


@problems
@histories
def test_package_replaces_an_error_handlers_500_and_keeps_its_write(adapter, database, fail, expected, written):
    outcomes = []
    send = adapter(failing(fail, written), lambda writer: writer.add("audit") or 500, on_outcome=outcomes.append)
    assert reason(send(new_key())) == expected
    assert (rows(database), events) == ([*written, "audit"], ["audit"])
    assert [each.outcome for each in outcomes] == ["executed" if written else "freed"]


@problems
def test_error_handler_that_responds_with_500_can_undo_a_write(adapter, database, fail, expected):
    send = adapter(failing(fail, "a"), lambda writer: writer.commit("DELETE FROM entry") or 500)
    assert reason(send(new_key())) == expected
    assert rows(database) == []


def test_error_handlers_503_stays_after_a_write(adapter, database):
    assert adapter(failing(raise_insufficient_balance, "a"), lambda _: 503)(new_key()).status_code == 503
    assert rows(database) == []


def test_crash_of_an_error_handler_stays_500_without_a_write(adapter):
    with suppress(ZeroDivisionError):
        assert adapter(raise_insufficient_balance, lambda _: 1 / 0)(new_key()).status_code == 500


def test_mismatch_of_the_requests_own_key_skips_error_handlers(database, monkeypatch):
    monkeypatch.setattr(settings, "MIDDLEWARE", ["adapter_support.ErrorMiddleware"])
    view, key = django_view(lambda writer: writer.commit(WRITE) or 201, None, lambda _: 402), new_key()
    assert [django_support.sender(view, body)(key).status_code for body in ("1", "2")] == [201, 422]


@only(DJANGO)
@problems
@pytest.mark.parametrize("status", [None, 402, 500])
def test_atomic_requests(adapter, database, monkeypatch, fail, expected, status):
    monkeypatch.setitem(connections["default"].settings_dict, "ATOMIC_REQUESTS", True)

    def on_error(_):
        if connections["default"].in_atomic_block:
            transaction.set_rollback(True)
        return status

    send = adapter(failing(fail, "a"), status and on_error)
    assert send(new_key()).status_code == (402 if status == 402 else expected[0])
    assert rows(database) == []


@only(["rest_framework", "ninja"])
def test_replaced_500_commits_nothing_of_atomic_requests(adapter, database, monkeypatch):
    monkeypatch.setitem(connections["default"].settings_dict, "ATOMIC_REQUESTS", True)
    send = adapter(failing(raise_insufficient_balance, "a"), lambda writer: writer.add("audit") or 500)
    assert reason(send(new_key())) == POOR
    assert rows(database) == ["audit"]


@histories
def test_unhandled_error_is_no_crash_in_django(database, written, caplog):
    django_support.sender(django_view(failing(raise_insufficient_balance, written), None))
    assert reason(Client(raise_request_exception=True).post("/", headers=new_key())) == POOR
    assert "ERROR" not in caplog.text


@only(["django"])
@histories
def test_middleware_can_raise_a_4xx_in_place_of_the_error(adapter, database, written):
    def forbid(_):
        raise PermissionDenied

    compare(database, adapter(failing(raise_insufficient_balance, written), forbid), 403, written, stored=bool(written))


@only(["django"])
@histories
def test_middleware_can_raise_the_error_again(adapter, database, written):
    def pass_on(_):
        raise

    assert reason(adapter(failing(raise_insufficient_balance, written), pass_on)(new_key())) == POOR
    assert rows(database) == list(written)


def test_outer_block_rolls_back_in_django(database):
    view = transaction.atomic(django_view(failing(raise_insufficient_balance, "a"), None))
    assert reason(django_support.sender(view)(new_key())) == POOR
    assert rows(database) == []


@pytest.mark.parametrize("earlier", [[], ["access"]])
def test_decorator_can_write_after_its_block_has_rolled_back_with_atomic_requests(database, monkeypatch, earlier):
    monkeypatch.setitem(connections["default"].settings_dict, "ATOMIC_REQUESTS", True)
    view = transaction.atomic(django_view(failing(raise_insufficient_balance, "a"), None))

    def auditing(request):
        for item in earlier:
            django_support.add(item)
        try:
            return view(request)
        except pg_idempotency.InsufficientBalanceError:
            django_support.add("audit")
            return HttpResponse(status=402)

    assert django_support.sender(auditing)(new_key()).status_code == 402
    assert rows(database) == [*earlier, "audit"]


def test_view_that_is_called_directly_responds_without_a_write(database):
    view = django_view(raise_insufficient_balance, None)
    assert view(RequestFactory().post("/", headers=new_key())).status_code == 403


def with_handler_for_500(framework, written, on_error, **options):
    def handler(session):
        failing(raise_insufficient_balance, written)(Writer(None, session))

    return with_error_handler(framework, handler, on_error, **options)


def with_error_handler(framework, handler, on_error, **options):
    if framework == "flask":
        app = flask_app(handler, **options)
        app.register_error_handler(500, lambda error: flask.Response(status=on_error(error.original_exception)))
    else:
        app = fastapi_app(handler, **options)
        app.add_exception_handler(Exception, lambda _, error: fastapi.Response(status_code=on_error(error)))
    return app


frameworks = pytest.mark.parametrize("framework", ["flask", "fastapi"])


@frameworks
@histories
def test_handler_for_500_runs_after_the_transaction(database, framework, written):
    seen = []

    def look(error):
        seen.append((type(error), rows(database), engine.pool.checkedout()))
        return 402

    send, key = send_to(with_handler_for_500(framework, written, look)), new_key()
    assert reason(send(key)) == POOR
    assert seen == [(pg_idempotency.InsufficientBalanceError, list(written), 0)]


@frameworks
def test_handler_for_500_can_undo_a_write_on_a_second_connection(database, framework):
    def undo(_):
        with engine.begin() as connection:
            connection.execute(text("UPDATE entry SET item = 'undone'"))
        return 500

    assert reason(send_to(with_handler_for_500(framework, "a", undo))(new_key())) == POOR
    assert rows(database) == ["undone"]


def test_handler_for_500_can_undo_a_write_in_the_session_of_flask(database):
    app = with_handler_for_500("flask", "a", lambda _: Writer(None, app.session()).commit("DELETE FROM entry") or 500)
    assert reason(send_to(app)(new_key())) == POOR
    assert rows(database) == []


@frameworks
def test_handler_for_500_is_not_asked_to_undo_a_write_that_has_rolled_back(database, framework):
    seen = []
    app = with_handler_for_500(framework, "a", seen.append, rollback_client_errors=True)
    assert reason(send_to(app)(new_key())) == POOR
    assert (rows(database), seen) == ([], [])


def test_handler_for_500_is_not_asked_to_undo_a_write_that_is_about_to_roll_back(database):
    """The response waits for Flask's teardown, which may commit the audit row."""

    def audit(error):
        app.session.add(Entry(item="audit"))
        raise error

    seen = []
    app = with_handler_for_500("flask", "a", seen.append, rollback_client_errors=True)
    app.register_error_handler(pg_idempotency.InsufficientBalanceError, audit)
    assert reason(send_to(app)(new_key())) == POOR
    assert (rows(database), seen) == ([], [])


@frameworks
def test_handler_for_500_is_called_after_a_commit_without_writes(database, framework):
    def handler(session):
        session.execute(text("SELECT price()"))
        session.commit()
        add(session)
        raise_insufficient_balance(session)

    database.execute("CREATE OR REPLACE FUNCTION price() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'")
    seen = []
    app = with_error_handler(framework, handler, lambda error: seen.append(error) or 500)
    assert reason(send_to(app)(new_key())) == POOR
    assert (rows(database), len(seen)) == ([], 1)


@frameworks
def test_crash_of_the_handler_for_500_is_logged(database, framework, caplog):
    assert reason(send_to(with_handler_for_500(framework, "a", lambda _: 1 / 0))(new_key())) == POOR
    assert "ZeroDivisionError" in caplog.text


@histories
def test_dependency_with_a_task_group(database, written):
    async def in_task_group():
        async with anyio.create_task_group():
            yield "ada"

    def endpoint(session: S):
        failing(raise_insufficient_balance, written)(Writer(None, session))

    assert reason(send_to(application(endpoint, closing, in_task_group))(new_key())) == POOR
    assert rows(database) == list(written)


@frameworks
@histories
def test_handler_for_500_can_raise_the_error_again(database, framework, written):
    def pass_on(error):
        raise error

    assert reason(send_to(with_handler_for_500(framework, written, pass_on))(new_key())) == POOR


def unfinished_order(session):
    add(session)
    session.commit()
    add(session, "b")
    raise_insufficient_balance(session)


@pytest.mark.parametrize("handled", [None, 500, Exception])
def test_teardown_commits_nothing_that_the_handler_has_left(database, handled):
    app = flask_app(unfinished_order, commits_later=True)
    if handled:
        app.register_error_handler(handled, lambda _: ("", 500))
    assert reason(send_to(app)(new_key())) == POOR
    assert rows(database) == ["a"]


def test_error_handler_can_commit_what_the_handler_has_left(database):
    app = flask_app(unfinished_order)
    app.register_error_handler(pg_idempotency.InsufficientBalanceError, lambda _: app.session.commit() or ("", 402))
    compare(database, send_to(app), 402, "ab")


@pytest.mark.parametrize("session", [in_block, in_engine_block])
def test_dependency_rolls_back_its_own_transaction(database, session):
    app = fastapi_app(lambda current: add(current) or raise_insufficient_balance(current), session=session)
    assert reason(send_to(app)(new_key())) == POOR
    assert rows(database) == []


def test_middleware_that_cannot_see_the_error_commits_nothing(database):
    def from_middleware(request: fastapi.Request):
        return request.state.session

    app = fastapi_app(lambda session: add(session) or raise_insufficient_balance(session), session=from_middleware)

    @app.middleware("http")
    async def in_transaction(request, call_next):
        with Session(engine) as request.state.session:
            request.state.session.begin()
            response = await call_next(request)
            request.state.session.commit()
        return response

    assert reason(send_to(app)(new_key())) == POOR
    assert rows(database) == []


@histories
def test_response_passes_through_the_middleware_of_fastapi(database, written):
    app = with_handler_for_500("fastapi", written, lambda _: 500)
    app.add_middleware(CORSMiddleware, allow_origins=["*"])
    response = TestClient(app).post("/", headers=new_key() | {"Origin": "https://shop.example"})
    assert (reason(response), response.headers["access-control-allow-origin"]) == (POOR, "*")


@histories
def test_mounted_application(database, written):
    def endpoint(session: S):
        failing(raise_insufficient_balance, written)(Writer(None, session))

    app, mounted = fastapi.FastAPI(), fastapi.FastAPI()
    idempotent = Idempotency(session=get_session, scope=lambda: "ada", mode="transaction")
    idempotent.init_app(app)
    mounted.dependency_overrides[get_session] = closing
    mounted.post("/", dependencies=[idempotent()])(endpoint)
    app.mount("/", mounted)
    assert reason(TestClient(app).post("/", headers=new_key())) == POOR
    assert rows(database) == list(written)
