"""Code around the decorator rolls back the view, and then goes on. It keeps the same work as without a key."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial

import pytest
from adapter_support import django_view
from comparison import compare, events, new_key, reason, rows, run
from django.core.exceptions import PermissionDenied
from django.db import DataError, IntegrityError, connection, connections, transaction
from django.db.transaction import atomic
from django.http import HttpResponse
from django.test import RequestFactory
from django_support import Entry, add, sender
from pg_idempotency.django import idempotent
from psycopg import IsolationLevel
from rest_framework.decorators import api_view
from rest_framework.response import Response
from rules_support import in_transaction


@pytest.fixture(params=[False, True], ids=["autocommit", "ATOMIC_REQUESTS"])
def atomic_requests(request, database, monkeypatch):
    monkeypatch.setitem(connections["default"].settings_dict, "ATOMIC_REQUESTS", request.param)
    database.execute("DELETE FROM entry")
    return request.param


def hook(name):
    transaction.on_commit(partial(events.append, name))


def write_and_fail(writer):
    writer.commit("INSERT INTO entry (item) VALUES ('view')")
    raise LookupError


def after(item, view):
    return lambda request: add(item) and view(request)


def auditing(item, view):
    def wrapper(request):
        try:
            return view(request)
        except LookupError:
            add(item)
            raise

    return wrapper


def retrying(first, second):
    def wrapper(request):
        try:
            return first(request)
        except LookupError:
            add("between")
            hook("between")
            return second(request)

    return wrapper


def in_savepoint(view):
    def wrapper(request):
        savepoint = transaction.savepoint()
        try:
            return view(request)
        except LookupError:
            transaction.savepoint_rollback(savepoint)
            raise

    return wrapper


def responding(view, on_error, status=402):
    def wrapper(request):
        add("access")
        try:
            return view(request)
        except LookupError:
            on_error()
            return HttpResponse(status=status)

    return wrapper


def result(database, view, headers):
    ran = run(database, sender(view), headers)
    assert in_transaction(database) == 0
    return ran.status, ran.rows, ran.events


BLOCK = atomic()
DECORATORS = {
    "block": (atomic, []),
    "write before the view": (lambda view: atomic(after("undone", view)), []),
    "write after the view": (lambda view: atomic(auditing("undone", view)), []),
    "write between two blocks": (lambda view: atomic(after("outer", auditing("undone", atomic(view)))), []),
    "one block entered twice": (lambda view: BLOCK(after("outer", BLOCK(view))), []),
    "hook before the view": (lambda view: atomic(lambda request: hook("undone") or view(request)), []),
    "write between two runs": (lambda view: retrying(atomic(view), atomic(view)), ["between"]),
}
ERROR_HANDLERS = {
    "nothing": (lambda: None, [], []),
    "write": (lambda: add("audit"), ["audit"], []),
    "hook": (lambda: hook("mail"), [], ["mail"]),
    "hook and write": (lambda: hook("mail") or add("audit"), ["audit"], ["mail"]),
}


@pytest.mark.parametrize("decorator", DECORATORS)
@pytest.mark.parametrize("error_handler", ERROR_HANDLERS)
def test_only_the_failed_block_rolls_back(database, atomic_requests, decorator, error_handler):
    (decorate, kept), (on_error, written, hooks) = DECORATORS[decorator], ERROR_HANDLERS[error_handler]
    view = responding(decorate(django_view(write_and_fail, None)), on_error)
    expected = 402, ["access", *written, *kept], [*kept, *hooks]
    assert [result(database, view, headers) for headers in ({}, new_key())] == [expected, expected]


def test_block_of_the_first_request_rolls_back(database):
    view = atomic(after("undone", django_view(write_and_fail, None)))
    assert result(database, responding(view, lambda: add("audit")), new_key()) == (402, ["access", "audit"], [])


def test_first_request_of_a_process(database):
    """An earlier request may have patched Django."""
    command = [sys.executable, "-m", "pytest", f"{__file__}::test_block_of_the_first_request_rolls_back"]
    subprocess.run(command, env=os.environ | {"PYTEST_ADDOPTS": ""}, check=True)


def test_block_that_began_before_the_patch_commits_nothing(database):
    class Unpatched(transaction.Atomic):
        def __exit__(self, *error):
            transaction.Atomic.__exit__.__wrapped__(self, *error)

    view = after("undone", django_view(write_and_fail, None))
    assert result(database, Unpatched(None, True, False)(view), new_key()) == (500, [], [])


def test_redirect_keeps_a_hook(database, atomic_requests):
    failing = django_view(lambda _: {}["missing"], None)
    in_block = atomic(lambda request: hook("undone") or hook("undone") or failing(request))

    def view(request):
        with suppress(LookupError):
            return in_block(request)
        return hook("mail") or HttpResponse(status=303)

    assert result(database, view, new_key()) == (303, [], ["mail"])


def terminate(database):
    database.execute("SELECT pg_terminate_backend(%s, 30000)", [connection.connection.info.backend_pid])


def test_redirect_after_a_lost_connection(database):
    def disconnect(writer):
        writer.add("view")
        terminate(database)
        raise LookupError

    view = responding(atomic(django_view(disconnect, None)), lambda: None, 303)
    try:
        assert result(database, view, new_key()) == (303, ["access"], [])
    finally:
        connection.close()


@pytest.mark.parametrize("decorate", [lambda view: view, atomic], ids=["bare", "block"])
def test_dry_run_leaves_the_key_free(database, atomic_requests, decorate):
    @idempotent(scope=lambda _: "ada", mode="transaction")
    def create(_):
        return add("view") and Response(status=201)

    @api_view(["POST"])
    @decorate
    def view(request):
        add("access")
        with atomic():
            response = create(request)
            transaction.set_rollback("Dry-Run" in request.headers)
        return response

    key = new_key()
    assert result(database, view, key | {"Dry-Run": "1"}) == (201, ["access"], [])
    assert result(database, view, key) == (201, ["access", "view"], [])


def test_redirect_after_a_failed_block_leaves_the_key_free(database, atomic_requests):
    handlers, key = [lambda writer: writer.add("view") or 201, write_and_fail], new_key()
    view = responding(atomic(django_view(lambda writer: handlers.pop()(writer), None)), lambda: None, 303)
    assert result(database, view, key) == (303, ["access"], [])
    assert result(database, view, key) == (201, ["access", "view"], ["view"])


def test_unprotected_block_accepts_keyword_arguments(database):
    django_view(write_and_fail, None)
    (block := atomic()).__enter__()
    block.__exit__(exc_type=None, exc_value=None, traceback=None)
    assert not connection.in_atomic_block


def test_view_can_end_its_block_through_another_object(database, atomic_requests):
    def handler(_):
        add("before")
        atomic().__enter__()
        add("undone")
        atomic().__exit__(LookupError, LookupError(), None)
        return add("after") and 201

    assert result(database, django_view(handler, None), new_key()) == (201, ["after", "before"], [])


@pytest.mark.parametrize(
    "decorate",
    [lambda view: view, atomic, lambda view: atomic(atomic(savepoint=False)(view))],
    ids=["bare", "block", "two blocks"],
)
def test_rollback_to_a_savepoint_keeps_earlier_writes(database, atomic_requests, decorate):
    view = responding(in_savepoint(decorate(django_view(write_and_fail, None))), lambda: add("audit"))
    view = view if atomic_requests else atomic(view)
    assert [result(database, view, headers) for headers in ({}, new_key())] == [(402, ["access", "audit"], [])] * 2


def test_block_without_a_savepoint_fails_the_enclosing_block(database, atomic_requests):
    view = responding(atomic(savepoint=False)(django_view(write_and_fail, None)), lambda: hook("mail"))
    expected = (402, [], []) if atomic_requests else (402, ["access"], ["mail"])
    assert [result(database, view, headers) for headers in ({}, new_key())] == [expected, expected]


def test_crash_of_the_second_run_keeps_the_write_between_the_runs(database, atomic_requests):
    view = django_view(write_and_fail, None)
    view = responding(retrying(atomic(view), view), lambda: None, 500)
    assert result(database, view, new_key()) == (500, ["access", "between"], ["between"])


@pytest.mark.parametrize("has_savepoint", [True, False])
@pytest.mark.parametrize("ending", [500, LookupError])
def test_second_run_in_a_block_undoes_only_itself(database, ending, has_savepoint):
    handlers = [write_and_fail if ending is LookupError else lambda writer: writer.add("second") or 500, write_and_fail]
    view = atomic(savepoint=has_savepoint)(django_view(lambda writer: handlers.pop()(writer), None))
    view = responding(retrying(view, view), lambda: None, 500)
    assert result(database, view, new_key()) == (500, ["access", "between"], ["between"])


@pytest.mark.parametrize("failure", ["SELECT 1", "SELECT 1 / 0"])
def test_each_run_can_set_the_isolation_level(database, failure):
    def fail(writer):
        with suppress(DataError):
            writer.commit(failure)
        raise LookupError

    handlers = [lambda writer: writer.add(writer.commit("SHOW transaction_isolation")) or 201, fail]
    protected = django_view(lambda writer: handlers.pop()(writer), None)

    @atomic
    def view(request):
        connection.cursor().execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        return protected(request)

    assert result(database, retrying(view, view), new_key())[:2] == (201, ["between", "serializable"])


def test_second_run_sees_what_has_committed_since_the_first(database, monkeypatch):
    def second(request):
        database.execute("INSERT INTO entry (item) VALUES ('ready')")
        return protected(request)

    def view(request):
        with suppress(LookupError):
            return atomic(protected)(request)
        return atomic(second)(request)

    protected = django_view(lambda _: Entry.objects.all()[0] and 201, None)
    connection.ensure_connection()
    monkeypatch.setattr(connection.connection, "isolation_level", IsolationLevel.REPEATABLE_READ)
    assert result(database, view, new_key()) == (201, ["ready"], [])


def test_second_run_that_closes_the_connection_leaves_no_block(database):
    def close(_):
        terminate(database)
        connection.close()
        raise LookupError

    handlers = [close, write_and_fail]
    view = atomic(django_view(lambda writer: handlers.pop()(writer), None))
    assert result(database, retrying(view, view), new_key()) == (500, [], [])


@pytest.mark.parametrize(("status", "expected"), [(201, 500), (409, 409)])
def test_aborted_block_reports_no_success(database, status, expected):
    def handler(writer):
        writer.add("view")
        with suppress(DataError):
            writer.commit("SELECT 1 / 0")
        return status

    view = api_view(["POST"])(atomic(django_view(handler, None)))
    assert result(database, view, new_key()) == (expected, [], [])


def write_and_forbid(writer):
    writer.add("view")
    raise PermissionDenied


def test_exception_of_a_view_that_is_called_directly_fails_the_block(database):
    database.execute("DELETE FROM entry")
    with pytest.raises(PermissionDenied), atomic():
        django_view(write_and_forbid, None)(RequestFactory().post("/", headers=new_key()))
    assert rows(database) == []


def test_block_can_catch_the_exception_of_a_view_that_is_called_directly(database):
    database.execute("DELETE FROM entry")
    view, key = django_view(write_and_forbid, None), new_key()
    with atomic(), pytest.raises(PermissionDenied):
        view(RequestFactory().post("/", headers=key))
    retry = view(RequestFactory().post("/", headers=key))
    assert (rows(database), retry.status_code, retry["Idempotent-Replayed"]) == (["view"], 403, "true")


def marking_in_the_view(request):
    return django_view(lambda _: transaction.set_rollback(True) or 400, None)(request)


@api_view(["POST"])
def marking_in_the_method(request):
    with suppress(LookupError):
        return atomic(django_view(write_and_fail, None))(request)
    return transaction.set_rollback(True) or HttpResponse(status=400)


@pytest.mark.parametrize("marking", [marking_in_the_view, marking_in_the_method])
def test_rollback_mark_reaches_the_block(database, atomic_requests, marking):
    view = after("access", atomic(after("undone", marking)))
    assert [result(database, view, headers) for headers in ({}, new_key())] == [(400, ["access"], [])] * 2


def add_twice():
    add("audit")
    with suppress(IntegrityError):
        add("audit")


def test_error_handler_can_catch_a_violation_after_the_block_has_failed(database):
    view = responding(atomic(django_view(write_and_fail, None)), add_twice)
    assert [result(database, view, headers) for headers in ({}, new_key())] == [(402, ["access", "audit"], [])] * 2


def test_method_can_catch_a_violation_after_the_block_has_ended(database):
    create = atomic(django_view(lambda writer: writer.add("view") or 201, None))
    view = api_view(["POST"])(lambda request: (create(request), add_twice())[0])
    compare(database, sender(view), 201, ["audit", "view"])


@pytest.mark.parametrize(("status", "kept"), [(402, ["view"]), (500, [])])
@pytest.mark.parametrize("serve", [lambda view: view, transaction.non_atomic_requests], ids=["plain", "non_atomic"])
def test_block_that_catches_the_exception_keeps_its_own_writes(database, atomic_requests, serve, status, kept):
    in_block = atomic(responding(django_view(write_and_fail, None), lambda: hook("mail"), status))
    view = serve(lambda request: (in_block(request), add("audit"))[0])
    assert result(database, view, new_key()) == (status, ["access", "audit", *kept], ["mail"])


@pytest.mark.parametrize("serve", [lambda view: view, transaction.non_atomic_requests], ids=["plain", "non_atomic"])
def test_block_stays_atomic_if_the_request_fails_after_it(database, atomic_requests, serve):
    create = django_view(lambda writer: writer.add("view") or 201, None)
    in_block = atomic(after("debit", lambda request: hook("receipt") or create(request)))

    @api_view(["POST"])
    def view(request):
        add("access")
        hook("visit")
        in_block(request)
        return HttpResponse(status=502)

    assert result(database, serve(view), new_key()) == (502, ["access"], ["visit"])


def test_failed_hook_does_not_hide_the_commit_of_the_block(database):
    def create(writer):
        transaction.on_commit(lambda: 1 / 0)
        return writer.add("view") or 201

    outcomes = []
    view = api_view(["POST"])(atomic(django_view(create, None, on_outcome=lambda it: outcomes.append(it.outcome))))
    assert result(database, view, new_key())[:2] == (500, ["view"])
    assert outcomes == ["executed"]


@pytest.mark.parametrize(("status", "kept", "hooks"), [(201, ["access", "view"], ["view"]), (500, [], [])])
def test_method_can_release_an_earlier_savepoint(database, atomic_requests, status, kept, hooks):
    create = django_view(lambda writer: writer.add("view") or status, None)

    @api_view(["POST"])
    @atomic
    def view(request):
        add("access")
        savepoint = transaction.savepoint()
        response = create(request)
        transaction.savepoint_commit(savepoint)
        return response

    assert result(database, view, new_key()) == (status, kept, hooks)


def test_second_run_that_finds_the_key_used_keeps_the_hook_between_the_runs(database, atomic_requests):
    def use_key():
        with closing(connection):
            return django_view(lambda _: 201, None)(RequestFactory().post("/other", headers=key)).status_code

    def after_other_request(request):
        with ThreadPoolExecutor() as threads:
            assert threads.submit(use_key).result() == 201
        return view(request)

    view, key = django_view(write_and_fail, None), new_key()
    assert result(database, retrying(atomic(view), after_other_request), key) == (422, ["between"], ["between"])


@pytest.mark.parametrize("atomic_requests", [True], indirect=True)
def test_second_run_can_mark_the_request_for_rollback(database, atomic_requests):
    handlers = [lambda _: transaction.set_rollback(True) or 400, write_and_fail]
    view = django_view(lambda writer: handlers.pop()(writer), None)
    assert result(database, retrying(atomic(view), view), new_key()) == (400, [], [])


@pytest.mark.parametrize("first", [atomic, lambda view: view], ids=["in a block", "bare"])
def test_crash_of_the_second_run_drops_its_hook(database, atomic_requests, first):
    handlers = [lambda writer: writer.add("second") or 500, write_and_fail]
    view = django_view(lambda writer: handlers.pop()(writer), None)
    view = responding(retrying(first(view), view), None)
    assert result(database, view, new_key()) == (500, ["access", "between"], ["between"])


def test_second_run_stores_its_response(database, atomic_requests):
    handlers = [lambda writer: writer.add("second") or 201, write_and_fail]
    view, key = atomic(django_view(lambda writer: handlers.pop()(writer), None)), new_key()
    assert result(database, retrying(view, view), key) == (201, ["between", "second"], ["between", "second"])
    assert sender(view)(key).headers["Idempotent-Replayed"] == "true"


@pytest.mark.parametrize("atomic_requests", [True], indirect=True)
@pytest.mark.parametrize("status", [201, 500])
def test_view_cannot_roll_back_its_own_reservation(database, atomic_requests, status):
    savepoints = []

    def handler(writer):
        transaction.savepoint_rollback(savepoints.pop())
        writer.add("view")
        return status

    view = django_view(handler, None)
    send = sender(lambda request: savepoints.append(transaction.savepoint()) or view(request))
    assert reason(send(new_key())) == (500, "configuration")
    assert rows(database) == []
