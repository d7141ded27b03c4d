"""After a database error or a rejection, no block around the decorator commits part of its work."""

from contextlib import closing, nullcontext, suppress
from functools import partial, wraps

import pytest
from adapter_support import django_view
from comparison import compare, new_key, reason, rows
from django.core.exceptions import PermissionDenied
from django.core.handlers.base import BaseHandler
from django.db import DatabaseError, DataError, OperationalError, connection, transaction
from django.db.transaction import atomic
from django.http import HttpResponse
from django.test import RequestFactory
from django_support import Entry, add, sender
from ninja.errors import HttpError
from pg_idempotency import ConfigurationError
from rest_framework.exceptions import ValidationError
from test_django import KINDS
from test_django_early_problems import locking
from test_django_outer_blocks import after, hook, result, terminate


@atomic
def deadlock(writer):
    writer.commit("DO $$ BEGIN RAISE deadlock_detected; END $$")


def reading_afterwards(view):
    return lambda request: (view(request), Entry.objects.count())[0]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("decorate", [lambda view: view, atomic, reading_afterwards], ids=["bare", "block", "read"])
def test_response_to_a_deadlock_fails_the_blocks(database, atomic_requests, kind, decorate):
    protected = django_view(deadlock, None)
    view = after("debit", atomic(decorate(protected)) if atomic_requests else decorate(protected))
    view = wraps(protected)(view if atomic_requests else atomic(view))
    assert result(database, KINDS[kind](view), new_key()) == (503, [], [])


@pytest.mark.parametrize("kind", KINDS)
def test_response_to_a_deadlock_fails_a_block_around_the_framework(database, kind):
    view = atomic(after("debit", KINDS[kind](django_view(deadlock, None))))
    assert result(database, view, new_key()) == (503, [], [])


def queueing(view):
    @wraps(view)
    def wrapper(request):
        with suppress(OperationalError, ConfigurationError):
            return view(request)
        return add("queued") and HttpResponse(status=202)

    return wrapper


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("decorate", "kept"),
    [(lambda view: atomic(queueing(view)), ["queued", "view"]), (lambda view: queueing(atomic(view)), ["queued"])],
    ids=["in the block", "after the block"],
)
def test_response_to_a_caught_deadlock_is_stored(database, atomic_requests, kind, decorate, kept):
    view = decorate(django_view(lambda writer: writer.add("view") or deadlock(writer), None))
    compare(database, sender(KINDS[kind](view)), 202, kept)


def test_deadlock_of_the_second_run_fails_its_block(database, atomic_requests):
    def view(request):
        handlers = [deadlock, lambda _: {}["missing"]]
        protected = django_view(lambda writer: handlers.pop()(writer), None)
        with suppress(LookupError):
            return protected(request)
        return queueing(atomic(protected))(request)

    compare(database, sender(view), 202, ["queued"])


def fail_to_serialize(writer):
    writer.commit("DO $$ BEGIN RAISE serialization_failure; END $$")


def test_decorator_can_write_after_a_serialization_failure_of_the_block(database):
    compare(database, sender(queueing(atomic(django_view(fail_to_serialize, None)))), 202, ["queued"])


@pytest.mark.parametrize(
    ("kind", "busy"), [("rest_framework", ValidationError), ("ninja", partial(HttpError, 400))], ids=["rest", "ninja"]
)
def test_translated_serialization_failure_asks_for_a_retry(database, atomic_requests, kind, busy):
    @wraps(protected := django_view(fail_to_serialize, None))
    def translating(request):
        try:
            return protected(request)
        except OperationalError as error:
            raise busy("busy") from error

    assert result(database, atomic(after("debit", KINDS[kind](translating))), new_key()) == (503, [], [])


def always_auditing(view):
    def wrapper(request):
        try:
            return view(request)
        finally:
            add("audit")

    return wrapper


def test_lost_connection_in_a_block_asks_for_a_retry(database):
    view = atomic(after("debit", django_view(lambda writer: terminate(database) or writer.add("view"), None)))
    try:
        assert result(database, always_auditing(view), new_key()) == (503, ["audit"], [])
    finally:
        connection.close()


def test_rejection_undoes_only_the_block(database):
    view = atomic(after("debit", django_view(lambda writer: writer.commit("COMMIT"), None)))
    assert result(database, always_auditing(view), new_key()) == (500, ["audit"], [])


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("decorate", [lambda view: view, queueing], ids=["raised", "caught"])
def test_rejection_undoes_every_block(database, kind, decorate):
    rejected = atomic(django_view(lambda writer: writer.commit("COMMIT"), None))
    assert result(database, atomic(after("debit", KINDS[kind](decorate(rejected)))), new_key()) == (500, [], [])


@pytest.mark.parametrize("kind", KINDS)
def test_decorator_cannot_hide_a_rejection_behind_its_own_exception(database, kind):
    @wraps(in_block := atomic(django_view(lambda writer: writer.commit("COMMIT"), None)))
    def view(request):
        try:
            return in_block(request)
        except ConfigurationError as error:
            raise PermissionDenied from error

    assert reason(sender(KINDS[kind](view))(new_key())) == (500, "configuration")


@pytest.mark.parametrize("kind", KINDS)
def test_block_cannot_hide_a_rejection(database, atomic_requests, kind):
    database.execute("DELETE FROM entry")
    view = atomic(queueing(django_view(lambda writer: writer.add("view") or writer.commit("COMMIT"), None)))
    assert (reason(sender(KINDS[kind](view))(new_key())), rows(database)) == ((500, "configuration"), [])


def test_deadlock_of_a_view_that_is_called_directly_leaves_the_block_alone(database):
    database.execute("DELETE FROM entry")
    with atomic():
        add("order")
        response = django_view(deadlock, None)(RequestFactory().post("/", headers=new_key()))
    assert (response.status_code, rows(database)) == (503, ["order"])


def divide_and_respond(writer, block=nullcontext):
    with suppress(DataError), block():
        writer.commit("SELECT 1 / 0")
    return 403


def divide_and_raise(writer):
    divide_and_respond(writer)
    raise PermissionDenied


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("handler", "kept"),
    [
        (divide_and_respond, []),
        (divide_and_raise, []),
        (partial(divide_and_respond, block=atomic), ["debit"]),
        (lambda _: 429, ["debit"]),
    ],
    ids=["returned", "raised", "in a savepoint", "transient status"],
)
def test_only_a_failed_statement_aborts_the_block(database, atomic_requests, kind, handler, kept):
    view = atomic(after("debit", KINDS[kind](django_view(handler, None))))
    plain, keyed = (result(database, view, headers) for headers in ({}, new_key()))
    assert keyed == plain
    assert keyed[1] == kept


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("status", "sent"), [(403, 403), (201, 500)])
def test_aborted_block_runs_no_hook_of_the_view(database, kind, status, sent):
    def handler(writer):
        hook("view")
        return divide_and_respond(writer) and status

    assert result(database, atomic(after("debit", KINDS[kind](django_view(handler, None)))), new_key()) == (
        sent,
        [],
        [],
    )


@pytest.mark.parametrize("kind", KINDS)
def test_success_cannot_hide_the_rollback_of_two_blocks(database, kind):
    protected = django_view(lambda writer: add("view") and divide_and_respond(writer) and 201, None)
    view = wraps(protected)(atomic(after("debit", atomic(savepoint=False)(protected))))
    assert result(database, KINDS[kind](view), new_key()) == (500, [], [])


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("atomic_requests", "has_block"), [(False, True), (True, True), (True, False)], indirect=["atomic_requests"]
)
def test_decorator_can_return_to_its_savepoint_after_a_failed_statement(database, atomic_requests, kind, has_block):
    protected = KINDS[kind](django_view(lambda writer: add("view") and divide_and_respond(writer), None))

    def undoing(request):
        add("access")
        savepoint = transaction.savepoint()
        response = protected(request)
        transaction.savepoint_rollback(savepoint)
        return add("audit") and response

    view = atomic(undoing) if has_block else undoing
    assert [result(database, view, headers) for headers in ({}, new_key())] == [(403, ["access", "audit"], [])] * 2


@pytest.mark.parametrize("kind", KINDS)
def test_aborted_block_keeps_no_session_lock(database, atomic_requests, kind):
    def handler(writer):
        writer.commit("SELECT pg_advisory_lock(8)")
        try:
            writer.commit("SELECT 1 / 0")
        finally:
            writer.commit("SELECT pg_advisory_unlock(8)")

    try:
        assert result(database, atomic(KINDS[kind](django_view(handler, None))), new_key()) == (500, [], [])
        assert database.execute("SELECT pg_try_advisory_xact_lock(8)").fetchone() == (True,)
    finally:
        connection.close()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("is_inside", [False, True], ids=["around the framework", "inside the framework"])
@pytest.mark.parametrize("handler", [lambda writer: writer.commit("COMMIT"), deadlock], ids=["rejection", "deadlock"])
def test_failure_keeps_no_session_lock_of_a_decorator(database, atomic_requests, kind, is_inside, handler):
    protected = django_view(handler, None)
    view = KINDS[kind](locking(protected)) if is_inside else locking(KINDS[kind](protected))
    try:
        assert result(database, view, new_key())[0] >= 500
        assert database.execute("SELECT pg_try_advisory_xact_lock(8)").fetchone() == (True,)
    finally:
        connection.close()


@pytest.mark.parametrize("atomic_requests", [True], indirect=True)
@pytest.mark.parametrize("calls", [1, 2])
def test_unlock_of_a_decorator_runs_only_once(database, atomic_requests, calls):
    """With one call, the decorator retries the unlock itself. Outer code holds the same lock."""
    protected = django_view(divide_and_respond, None)

    def view(request):
        cursor.execute("SELECT pg_advisory_lock(8)")
        savepoint = transaction.savepoint()
        for _ in range(calls):
            transaction.savepoint_rollback(savepoint)
            response = protected(request)
        with suppress(DatabaseError):
            cursor.execute("SELECT pg_advisory_unlock(8)")
        if calls == 1:
            transaction.savepoint_rollback(savepoint)
            cursor.execute("SELECT pg_advisory_unlock(8)")
        return response

    with closing(connection), connection.cursor() as cursor:
        cursor.execute("SELECT pg_advisory_lock(8)")
        assert result(database, view, new_key()) == (403, [], [])
        cursor.execute("SELECT pg_advisory_unlock(8), pg_advisory_unlock(8)")
        assert cursor.fetchone() == (True, False)


def test_request_that_is_dispatched_again_leaves_no_execute_wrapper(database, atomic_requests):
    def view(request):
        if hasattr(request, "is_nested"):
            return HttpResponse()
        request.is_nested, handler = True, BaseHandler()
        handler.load_middleware()
        handler.get_response(request)
        return django_view(deadlock, None)(request)

    assert result(database, view, new_key()) == (503, [], [])
    assert connection.execute_wrappers == []
