"""A key does not skip process_template_response, which may remove private data."""

import asyncio
from functools import partial

import django_support
import pytest
from asgiref.sync import sync_to_async
from comparison import compare, events, new_key
from django.conf import settings
from django.db import connections, transaction
from django.http import HttpResponse
from django.template import engines
from django.template.response import TemplateResponse
from django.test import AsyncClient
from django.utils.decorators import decorator_from_middleware, method_decorator
from django.utils.deprecation import MiddlewareMixin
from django.views import View
from pg_idempotency.django import idempotent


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


redacted = decorator_from_middleware(Redacting)(view)


@method_decorator(decorator_from_middleware(Redacting), name="post")
class Page(View):
    def post(self, request):
        return view(request)


class Subpage(Page):
    def post(self, request):
        return super().post(request)


@pytest.mark.parametrize(
    "outer",
    [Page.as_view(), Subpage.as_view(), partial(redacted), lambda request: redacted(request)],
    ids=["method", "subclass", "partial", "caller"],
)
def test_hook_behind_another_callable_runs_before_the_response_is_stored(database, outer):
    send, key = django_support.sender(outer), new_key()
    assert [send(key).content for _ in range(2)] == [b"[]", b"[]"]


def test_outer_decorator_without_a_hook_runs_after_the_commit(database):
    def outer(request):
        response = view(request)
        assert not connections["default"].in_atomic_block
        return HttpResponse(b"wrapped " + response.content)

    send, key = django_support.sender(outer), new_key()
    first, replay = send(key), send(key)
    assert (first.status_code, replay.content) == (200, first.content)


def test_outer_decorator_changes_the_content_of_a_replay_once(database):
    class Signing(MiddlewareMixin):
        def process_response(self, request, response):
            response.content += b" signed"
            return response

    compare(database, django_support.sender(decorator_from_middleware(Signing)(view)), 200, "")


def test_template_response_commits_inside_an_outer_block(database, atomic_requests):
    @transaction.atomic
    @idempotent(scope=lambda _: "ada", mode="transaction")
    def writing(request):
        django_support.add()
        return TemplateResponse(request, engines["django"].from_string("done"))

    compare(database, django_support.sender(writing), 200, "a")
