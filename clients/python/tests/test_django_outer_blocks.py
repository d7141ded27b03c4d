"""Code around the decorator rolls back the view, and then goes on. It keeps the same work as without a key."""

from functools import partial

import pytest
from adapter_support import django_view
from comparison import events, new_key, reason, rows
from django.db import connections, transaction
from django.db.transaction import atomic
from django.http import HttpResponse
from django_support import add, sender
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
    database.execute("DELETE FROM entry")
    events.clear()
    status = sender(view)(headers).status_code
    assert in_transaction(database) == 0
    return status, rows(database), sorted(events)


DECORATORS = {
    "block": (atomic, []),
    "write before the view": (lambda view: atomic(after("undone", view)), []),
    "write after the view": (lambda view: atomic(auditing("undone", view)), []),
    "write between two blocks": (lambda view: atomic(after("outer", auditing("undone", atomic(view)))), []),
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


@pytest.mark.parametrize("atomic_requests", [True], indirect=True)
def test_rollback_to_a_savepoint_keeps_earlier_writes(database, atomic_requests):
    view = responding(in_savepoint(django_view(write_and_fail, None)), lambda: add("audit"))
    assert [result(database, view, headers) for headers in ({}, new_key())] == [(402, ["access", "audit"], [])] * 2


def test_block_without_a_savepoint_fails_the_enclosing_block(database, atomic_requests):
    view = responding(atomic(savepoint=False)(django_view(write_and_fail, None)), lambda: hook("mail"))
    expected = (402, [], []) if atomic_requests else (402, ["access"], ["mail"])
    assert [result(database, view, headers) for headers in ({}, new_key())] == [expected, expected]


def test_crash_of_the_second_run_keeps_the_write_between_the_runs(database, atomic_requests):
    view = django_view(write_and_fail, None)
    view = responding(retrying(atomic(view), view), lambda: None, 500)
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
