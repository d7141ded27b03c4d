"""Django defers its foreign keys, so with a key, their violation occurs only at the adapter's commit."""

from contextlib import suppress

import pytest
from adapter_support import DJANGO, Writer, django_view, only
from comparison import compare, new_key, reason, rows
from django.db import IntegrityError, transaction
from django.http import HttpResponse
from django_support import add, sender
from rest_framework.views import APIView
from test_error_handler_writes import auditing

DANGLING = "INSERT INTO payment VALUES (404)"


def in_statement(writer):
    writer.commit("SELECT count(*) FROM wallet")
    writer.commit(DANGLING)
    writer.notify("receipt")
    return 201


@transaction.atomic
def in_block(writer):
    writer.add("a")
    writer.commit(DANGLING)
    return 201


@only(DJANGO)
@pytest.mark.parametrize("handler", [in_statement, in_block])
def test_error_handler_gets_the_violation_of_the_only_transaction(adapter, database, handler):
    compare(database, adapter(handler, lambda _: 409), 409, [], stored=False)
    assert (adapter(handler, auditing(409))(new_key()).status_code, rows(database)) == (409, ["log"])


@pytest.mark.parametrize("earlier", ["INSERT INTO entry (item) VALUES ('b')", "SELECT add_entry('b')"])
@only(DJANGO)
@pytest.mark.parametrize("handler", [in_statement, in_block])
def test_error_handler_cannot_hide_the_loss_of_another_transaction(adapter, database, handler, earlier):
    send = adapter(lambda writer: (writer.commit(earlier), handler(writer))[1], lambda _: 409)
    assert (reason(send(new_key())), rows(database)) == ((500, "configuration"), [])


@only(DJANGO)
@pytest.mark.parametrize("handler", [in_statement, in_block, transaction.atomic(savepoint=False)(in_statement)])
def test_error_handler_cannot_hide_the_loss_of_a_callback(adapter, handler):
    send = adapter(lambda writer: writer.notify("visit") or handler(writer), lambda _: 409)
    assert reason(send(new_key())) == (500, "configuration")


@only(DJANGO)
@pytest.mark.parametrize(("kept", "status"), [(["kept"], 500), ([], 409)])
def test_writes_of_a_failed_block_do_not_count(adapter, kept, status):
    def handler(writer):
        with suppress(LookupError), transaction.atomic():
            add("first"), add("second")
            raise LookupError
        for item in kept:
            add(item)
        return in_statement(writer)

    assert adapter(handler, lambda _: 409)(new_key()).status_code == status


def in_second_run(request):
    handlers = [in_statement, lambda _: {}["missing"]]
    view = transaction.atomic(django_view(lambda writer: handlers.pop()(writer), None))
    with suppress(LookupError):
        return view(request)
    return add("between") and view(request)


def after_a_block(request):
    with transaction.atomic():
        add("earlier")
        response = django_view(lambda _: 201, None)(request)
    return Writer(None).commit(DANGLING) or response


@pytest.mark.parametrize("method", [in_second_run, after_a_block])
def test_error_handler_cannot_hide_the_loss_of_a_decorators_write(database, method):
    class View(APIView):
        post = staticmethod(method)

        def get_exception_handler(self):
            return lambda *_: HttpResponse(status=409)

    assert reason(sender(View.as_view())(new_key())) == (500, "configuration")


@only(DJANGO)
def test_error_handler_cannot_report_a_success(adapter, database):
    assert reason(adapter(in_statement, lambda _: 303)(new_key())) == (500, "configuration")


@only(DJANGO)
def test_view_that_catches_the_violation_learns_the_remedy(adapter, logged):
    def handler(writer):
        with suppress(IntegrityError):
            return in_statement(writer)
        return 404

    assert adapter(handler)(new_key()).status_code == 500
    assert logged("SET CONSTRAINTS ALL IMMEDIATE")
