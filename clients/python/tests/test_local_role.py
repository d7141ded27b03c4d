"""A handler can change to a role that has no access to the keys."""

import django_support
import pytest
from comparison import add, compare, engine, new_key, rows
from django.db import connection, transaction
from django.http import HttpResponse
from pg_idempotency.django import idempotent
from rules_support import fastapi_app, send_to, serve  # noqa: F401
from sqlalchemy import text
from test_fastapi_comparison import in_block

STATEMENTS = ["SET LOCAL ROLE shop_tenant", "SELECT set_config('role', 'shop_tenant', true)"]


@pytest.fixture(scope="module", autouse=True)
def tenant(database):
    database.execute("GRANT ALL ON entry TO shop_tenant")


@pytest.mark.parametrize("statement", STATEMENTS)
@pytest.mark.parametrize("status", [201, 404])
def test_session(serve, database, statement, status):  # noqa: F811
    def handler(session):
        session.execute(text(statement))
        add(session)
        session.commit()
        return status

    compare(database, serve(handler), status, "a")


def test_transaction_of_a_dependency(database):
    def handler(session):
        session.execute(text(STATEMENTS[0]))
        add(session)

    compare(database, send_to(fastapi_app(handler, session=in_block)), 201, "a")


def test_django(database, atomic_requests):
    @idempotent(scope=lambda _: "ada", mode="transaction")
    def view(_request):
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(STATEMENTS[0])
            django_support.add()
        return HttpResponse(status=201)

    compare(database, django_support.sender(view), 201, "a")


def test_commit_runs_in_the_handlers_role(serve, database):  # noqa: F811
    """Before PostgreSQL 18, a deferred trigger has the role that is current at COMMIT. A held cursor always has."""

    def handler(session):
        session.execute(text(STATEMENTS[0]))
        session.execute(text("DECLARE held CURSOR WITH HOLD FOR SELECT add_entry(current_user)"))
        session.commit()

    try:
        assert (serve(handler)(new_key()).status_code, rows(database)) == (201, ["shop_tenant"])
    finally:
        engine.dispose()
