"""A key does not skip process_template_response, which may remove private data."""

import asyncio

import django_support
import pytest
from asgiref.sync import sync_to_async
from comparison import compare, events, new_key, rows
from django.conf import settings
from django.db import connection, connections, transaction
from django.http import HttpResponse
from django.template import engines
from django.template.response import TemplateResponse
from django.test import AsyncClient
from django.utils.decorators import decorator_from_middleware
from django.utils.deprecation import MiddlewareMixin
from pg_idempotency.django import idempotent
from test_rules_django import execute
from test_session_locks import LOCKS, locked


class Redacting(MiddlewareMixin):
    def process_template_response(self, request, response):
        events.append("redacted")
        del response.context_data["secret"]
        return response


@idempotent(scope=lambda _: "ada", mode="transaction", unused_transaction="ignore")
def view(request):
    return TemplateResponse(request, engines["django"].from_string("[{{ secret }}]"), {"secret": "1234"})


@pytest.fixture
def send(database, monkeypatch):
    monkeypatch.setattr(settings, "MIDDLEWARE", [f"{__name__}.Redacting"])
    return django_support.sender(view)


def test_hook_runs_once_before_the_response_is_stored(database, send):
    compare(database, send, 200, "")


def test_hook_runs_under_asgi(send):
    async def post_twice():
        client = AsyncClient()
        responses = [await client.post("/", headers=headers) for headers in (new_key(), {})]
        await sync_to_async(connections.close_all)()
        return [response.content for response in responses]

    assert asyncio.run(post_twice()) == [b"[]", b"[]"]


def test_hook_of_an_outer_decorator_runs_before_the_response_is_stored(database):
    send, key = django_support.sender(decorator_from_middleware(Redacting)(view)), new_key()
    assert [send(key).content for _ in range(2)] == [b"[]", b"[]"]


def test_plain_outer_decorator_changes_the_context(database):
    def outer(request):
        response = view(request)
        getattr(response, "context_data", {}).pop("secret", None)
        return response

    send, key = django_support.sender(outer), new_key()
    assert [send(key).content for _ in range(2)] == [b"[]", b"[]"]


def test_outer_decorator_that_renders_continues_after_the_commit(database):
    def outer(request):
        if hasattr(response := view(request), "render"):
            response.render()
        assert not connections["default"].in_atomic_block
        return HttpResponse(b"wrapped " + response.content)

    send, key = django_support.sender(outer), new_key()
    assert [send(key).content for _ in range(2)] == [b"wrapped [1234]"] * 2


def writing(sql, status=200):
    @idempotent(scope=lambda _: "ada", mode="transaction")
    def view(request):
        django_support.add()
        execute(sql)
        return TemplateResponse(request, engines["django"].from_string("done"), status=status)

    return view


def test_outer_decorator_that_renders_cannot_hide_a_failed_commit(database):
    def outer(request):
        writing("INSERT INTO seat VALUES (1)")(request).render()
        return HttpResponse()

    database.execute("DELETE FROM entry")
    assert django_support.sender(outer)(new_key()).status_code == 500
    assert not rows(database)


def test_advisory_lock_of_an_outer_decorator_lasts_until_the_commit(database):
    def outer(request):
        with locked(execute):
            response = writing("SELECT 1")(request)
        assert database.execute(LOCKS).rowcount or rows(database)
        return response

    compare(database, django_support.sender(outer), 200, "a")


def test_outer_decorator_changes_the_content_of_a_replay_once(database):
    class Signing(MiddlewareMixin):
        def process_response(self, request, response):
            response.content += b" signed"
            return response

    compare(database, django_support.sender(decorator_from_middleware(Signing)(view)), 200, "")


def test_template_response_commits_inside_an_outer_block(database, atomic_requests):
    compare(database, django_support.sender(transaction.atomic(writing("SELECT 1"))), 200, "a")


def audited(view):
    def outer(request):
        response = view(request)
        django_support.add("log")
        return response

    return django_support.sender(outer)


def invalid(request):
    execute("SET shop.tenant = 'globex'")
    template = engines["django"].from_string("{{ tenant }}")
    return TemplateResponse(request, template, {"tenant": current_tenant}, status=422)


def current_tenant():
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_setting('shop.tenant', true)")
        return cursor.fetchone()[0]


def test_client_error_is_rendered_with_the_settings_of_the_view(database):
    send = django_support.sender(idempotent(scope=lambda _: "ada", mode="transaction")(invalid))
    assert send(new_key()).content == b"globex"


def test_write_of_an_outer_decorator_survives_a_client_error(database):
    database.execute("DELETE FROM entry")
    assert audited(writing("SELECT 1", 422))(new_key()).status_code == 422
    assert sorted(rows(database)) == ["a", "log"]


def test_client_error_keeps_the_writes_of_the_view(database):
    compare(database, django_support.sender(writing("SELECT 1", 422)), 422, "a")
