"""Django defers its foreign keys, so with a key, their violation occurs only at the adapter's commit."""

from contextlib import suppress

import pytest
from adapter_support import DJANGO, only
from comparison import compare, new_key, reason, rows
from django.db import IntegrityError, transaction

pytestmark = only(DJANGO)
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


def auditing(status):
    return lambda writer: writer.add("log") or status


@pytest.mark.parametrize("handler", [in_statement, in_block])
def test_error_handler_gets_the_violation_of_the_only_transaction(adapter, database, handler):
    compare(database, adapter(handler, lambda _: 409), 409, [], stored=False)
    assert (adapter(handler, auditing(409))(new_key()).status_code, rows(database)) == (409, ["log"])


@pytest.mark.parametrize("earlier", ["INSERT INTO entry (item) VALUES ('b')", "SELECT add_entry('b')"])
@pytest.mark.parametrize("handler", [in_statement, in_block])
def test_error_handler_cannot_hide_the_loss_of_another_transaction(adapter, database, handler, earlier):
    send = adapter(lambda writer: (writer.commit(earlier), handler(writer))[1], lambda _: 409)
    assert (reason(send(new_key())), rows(database)) == ((500, "configuration"), [])


def test_error_handler_cannot_report_a_success(adapter, database):
    assert reason(adapter(in_statement, lambda _: 303)(new_key())) == (500, "configuration")


def test_view_that_catches_the_violation_learns_the_remedy(adapter, logged):
    def handler(writer):
        with suppress(IntegrityError):
            return in_statement(writer)
        return 404

    assert adapter(handler)(new_key()).status_code == 500
    assert logged("SET CONSTRAINTS ALL IMMEDIATE")
