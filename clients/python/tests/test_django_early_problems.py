"""The package responds in place of a view that has not run, and the decorators around it can still use the database."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import wraps
from itertools import product
from threading import Event

import pytest
from comparison import events, new_key, rows
from django.db import connection, connections
from django.http import HttpResponse
from django.test import RequestFactory
from django_support import Entry, add, sender
from pg_idempotency.django import idempotent
from test_django import KINDS
from test_django_outer_blocks import hook

protect = idempotent(scope=lambda _: "ada", mode="transaction")
# In REST framework, that 4xx is an exception. Like its own, it marks the transaction before outer decorators resume.
RETURNING = ["django", "ninja"]


def post(view, headers, body="{}"):
    return view(RequestFactory().post("/", body, content_type="application/json", headers=headers))


def result(database, view, headers):
    """Unlike `comparison.run`, this allows the open transaction of another request."""
    database.execute("DELETE FROM entry")
    events.clear()
    return sender(view)(headers).status_code, rows(database), events


@protect
def order(request):
    return add("order") and HttpResponse(status=201)


@pytest.fixture
def held(database):
    """Yields the headers of a request in progress, and a function that ends that request with a rollback."""
    headers, has_begun, may_end = new_key(), Event(), Event()

    def hold():
        try:
            post(protect(lambda request: has_begun.set() or (may_end.wait() and HttpResponse(status=500))), headers)
        finally:
            has_begun.set()
            connection.close()

    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        holder = pool.submit(hold)
        stack.callback(may_end.set)
        has_begun.wait()
        yield headers, lambda: may_end.set() or holder.result()


@pytest.fixture(params=["malformed", "too long", "in progress", "reused"])
def rejected(request, database):
    """The headers of a request to `order`, and the status that it gets in place of the view's."""
    if request.param == "in progress":
        return request.getfixturevalue("held")[0], 409
    if request.param == "reused":
        assert post(protect(lambda request: HttpResponse(status=201)), headers := new_key(), "[]").status_code == 201
        return headers, 422
    return {"Idempotency-Key": '"unterminated' if request.param == "malformed" else "x" * 5000}, 400


def around(call):
    return lambda view: wraps(view)(lambda request: call(view, request))


@around
def locking(view, request):
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_advisory_lock(8)")
        try:
            return view(request)
        finally:
            cursor.execute("SELECT pg_advisory_unlock(8)")


@around
def counting(view, request):
    add("count")
    hook("count")
    return view(request)


@pytest.mark.parametrize(("kind", "is_inside"), [*product(RETURNING, [False]), *product(KINDS, [True])])
def test_decorator_can_unlock(database, atomic_requests, rejected, kind, is_inside):
    view = KINDS[kind](locking(order)) if is_inside else locking(KINDS[kind](order))
    try:
        assert result(database, view, rejected[0]) == (rejected[1], [], [])
        assert database.execute("SELECT pg_try_advisory_xact_lock(8)").fetchone() == (True,)
    finally:
        connection.close()


@pytest.mark.parametrize("kind", RETURNING)
def test_decorators_keep_their_writes(database, atomic_requests, rejected, kind):
    auditing = around(lambda view, request: (view(request), add("audit"))[0])
    view = counting(auditing(KINDS[kind](order)))
    assert result(database, view, rejected[0]) == (rejected[1], ["audit", "count"], ["count"])


@pytest.mark.parametrize("kind", ["rest_framework", "ninja"])
def test_interrupted_decorator_rolls_back(database, atomic_requests, rejected, kind):
    @around
    def marking(view, request):
        mark = add("busy")
        data = {"id": view(request)["id"]}
        return mark.delete() and data

    view = KINDS[kind](marking(protect(lambda request: {"id": 1})))
    assert result(database, view, rejected[0])[1] == ([] if atomic_requests else ["busy"])


def test_decorator_that_catches_the_rejection_rolls_back(database, atomic_requests, rejected):
    @around
    def catching(view, request):
        with suppress(Exception):
            return view(request)
        return HttpResponse(status=500)

    kept = [] if atomic_requests else ["count"]
    view = KINDS["rest_framework"](catching(counting(order)))
    assert result(database, view, rejected[0]) == (rejected[1], kept, kept)


@pytest.mark.parametrize("kind", KINDS)
def test_server_error_rolls_back_the_transaction_of_the_request(database, atomic_requests, kind):
    view = counting(KINDS[kind](idempotent(scope=lambda _: None, mode="transaction")(order.__wrapped__)))
    kept = [] if atomic_requests else ["count"]
    assert result(database, view, new_key()) == (500, kept, kept)


@pytest.mark.parametrize("kind", RETURNING)
def test_decorator_can_wait_for_the_key(database, atomic_requests, held, kind):
    headers, end_holder = held

    @around
    def waiting(view, request):
        assert view(request).status_code == 409
        end_holder()
        return view(request)

    view = waiting(KINDS[kind](protect(lambda request: add("conflict") and HttpResponse(status=409))))
    assert result(database, view, headers) == (409, ["conflict"], [])
    assert sender(KINDS[kind](order))(headers)["Idempotent-Replayed"] == "true"


def test_rejection_of_one_item_leaves_the_others_of_a_batch(database, atomic_requests, rejected):
    def batch(request):
        statuses = [post(order, headers).status_code for headers in (new_key(), rejected[0])]
        return HttpResponse(status=max(statuses))

    assert result(database, batch, {}) == (rejected[1], ["order"], [])


@pytest.mark.parametrize("kind", KINDS)
def test_adapter_of_another_database_does_not_store_the_409(database, atomic_requests, held, kind, monkeypatch):
    headers, end_holder = held
    monkeypatch.setitem(connections.settings, "other", dict(connections.settings["default"]))
    outer = idempotent(scope=lambda _: "ada", mode="transaction", using="other", operation="other:v1")
    writing = around(lambda view, request: Entry.objects.using("other").create(item="other") and view(request))
    view = KINDS[kind](outer(writing(protect(order.__wrapped__))))
    try:
        assert result(database, view, headers) == (409, [], [])
        end_holder()
        assert result(database, view, headers) == (201, ["order", "other"], [])
    finally:
        connections["other"].close()
        del connections["other"]
