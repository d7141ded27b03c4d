"""A Django view with its own adapter, inside another adapter."""

from itertools import product

import pytest
from comparison import compare, new_key, reason, rows
from django.db import connections
from django.http import HttpResponse
from django.test import Client
from django.urls import path
from django_support import MODES, add, sender, serve_patterns, with_middleware  # noqa: F401
from pg_idempotency.django import idempotent, idempotent_patterns
from rest_framework.decorators import api_view
from test_django_comparison import operation

pytestmark = pytest.mark.usefixtures("with_middleware")
CONFLICT = "inside another adapter"
ESSENTIAL = [{"operation": "other:v1"}, {"store_body": False}, {"fingerprint_secret": "s"}, {"required": True}]


def write(request):
    return HttpResponse(add().item, status=201)


def options(mode, **more):
    return {"scope": lambda _: "ada", **MODES[mode], **more}


def in_patterns(view, outer):
    serve_patterns(idempotent_patterns([path("", api_view(["POST"])(view))], **outer))
    return lambda headers: Client().post("/", headers=headers)


def in_two_patterns(inner, outer):
    serve_patterns(idempotent_patterns(idempotent_patterns([path("", api_view(["POST"])(write))], **inner), **outer))
    return lambda headers: Client().post("/", headers=headers)


def catching(view):
    def caller(request):
        try:
            return view(request)
        except Exception:
            return HttpResponse(status=400)

    return caller


KINDS = {
    "patterns": lambda inner, outer: in_patterns(idempotent(**inner)(write), outer),
    "two patterns": in_two_patterns,
    "stacked": lambda inner, outer: sender(idempotent(**outer)(idempotent(**inner)(write))),
    "caught": lambda inner, outer: sender(idempotent(**outer)(catching(idempotent(**inner)(write)))),
    "ninja": lambda inner, outer: sender(operation(idempotent(**outer)(idempotent(**inner)(write)))),
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("outer", "inner"), list(product(MODES, MODES)))
def test_essential_difference_fails_and_frees_the_key(database, logged, kind, outer, inner):
    for difference in ESSENTIAL if outer == inner else [{}]:
        database.execute("DELETE FROM entry")
        key, send = new_key(), KINDS[kind](options(inner, **difference), options(outer))
        assert (reason(send(key)), rows(database)) == ((500, "configuration"), [])
        assert logged(f"ignore its {next(iter(difference), 'mode')}")
        response = KINDS[kind](options(outer), options(outer))(key)
        assert (response.status_code, "Idempotent-Replayed" in response, rows(database)) == (201, False, ["a"])


def test_asynchronous_views():
    async def view(request):
        return HttpResponse()

    key, outer = new_key(), idempotent(**options("attempt"))
    assert sender(outer(idempotent(**options("attempt", store_body=False))(view)))(key).status_code == 500
    assert sender(outer(outer(view)))(key).status_code == 200


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("mode", MODES)
def test_outer_options_apply(database, logged, kind, mode):
    compare(database, KINDS[kind](options(mode, scope=lambda _: "bob"), options(mode)), 201, "a")
    assert not logged(CONFLICT)
    compare(database, KINDS[kind](options(mode, max_response_bytes=1, lease=9), options(mode)), 201, "a")
    assert len(logged(CONFLICT)) == 1


@pytest.mark.parametrize(("outer", "inner"), list(product(MODES, MODES)))
@pytest.mark.parametrize("aside", [{"exempt": lambda _: True}, {"key_header": "X-Other"}], ids=["exempt", "no key"])
def test_inner_adapter_works_alone(database, logged, outer, inner, aside):
    send, key = KINDS["patterns"](options(inner, store_body=False), options(outer, **aside)), new_key()
    assert ([send(key).status_code for _ in range(2)], rows(database)) == ([201, 410], ["a"])
    assert len(logged(CONFLICT)) == ("key_header" in aside)


def test_adapter_after_another_only_warns(database, logged):
    first = idempotent(**options("attempt"))(write)
    second = idempotent(**options("attempt", operation="other:v1"))(lambda _: HttpResponse())
    compare(database, sender(lambda request: first(request) and second(request)), 200, "a")
    assert len(logged(CONFLICT)) == 1


def test_each_database_keeps_its_transaction(database, monkeypatch):
    monkeypatch.setitem(connections.settings, "other", dict(connections.settings["default"]))
    outer = options("transaction", using="other", operation="other:v1", unused_transaction="ignore")
    try:
        compare(database, KINDS["stacked"](options("transaction"), outer), 201, "a")
        assert KINDS["stacked"](options("transaction", store_body=False), outer)(new_key()).status_code == 500
    finally:
        connections["other"].close()
        del connections["other"]
