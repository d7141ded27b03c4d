"""A key does not skip process_template_response, which may remove private data."""

import asyncio

import django_support
import pytest
from asgiref.sync import sync_to_async
from comparison import compare, events, new_key
from django.conf import settings
from django.db import connections
from django.template import engines
from django.template.response import TemplateResponse
from django.test import AsyncClient
from django.utils.deprecation import MiddlewareMixin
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
