"""The values that are scopes, and the manual's advice on them."""

import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest
from attempt_support import Case
from comparison import new_key, rows
from django.contrib.sessions.backends.cache import SessionStore
from django.core.exceptions import PermissionDenied
from django.http import HttpResponse
from django.test import RequestFactory
from django_support import Entry, add
from pg_idempotency.django import idempotent

EXAMPLE = runpy.run_path(Path(__file__).parents[3] / "examples/http/python/django_scopes.py")


@pytest.fixture(autouse=True)
def empty(database):
    database.execute("DELETE FROM entry")


def post(view, key, **attributes):
    request = RequestFactory().post("/", headers=key)
    vars(request).update(attributes)
    return view(request).content.decode()


def test_tenants_whose_users_have_the_same_primary_key(database):
    @idempotent(scope=EXAMPLE["tenant_and_user"], mode="transaction")
    def view(request):
        return HttpResponse(add(request.tenant.pk).item)

    key, user = new_key(), SimpleNamespace(pk=1, is_authenticated=True)
    assert [post(view, key, user=user, tenant=SimpleNamespace(pk=name)) for name in "abab"] == list("abab")
    assert rows(database) == ["a", "b"]
    with pytest.raises(PermissionDenied):
        post(view, key, user=SimpleNamespace(pk=None, is_authenticated=False), tenant=SimpleNamespace(pk="a"))


def test_guest_checkout_that_logs_in(database):
    @idempotent(scope=EXAMPLE["checkout_id"], mode="transaction")
    def view(request):
        request.session.cycle_key()  # As login() does.
        return HttpResponse(add(f"account {Entry.objects.count()}").item)

    def guest():
        (session := SessionStore()).create()
        return session.session_key, {"checkout": EXAMPLE["start_checkout"](None).cookies["checkout"].value}

    key, guests = new_key(), [guest(), guest()]
    # The first responses are lost, so each retry has the old cookies.
    responses = [post(view, key, session=SessionStore(session), COOKIES=cookies) for session, cookies in guests * 2]
    assert responses == rows(database) * 2 == ["account 0", "account 1"] * 2
    for cookies in {}, {"checkout": "forged"}:
        with pytest.raises(PermissionDenied):
            post(view, key, COOKIES=cookies)


@pytest.mark.parametrize("scope", [SimpleNamespace(), {}, ["ada"], b"ada", float("nan"), True], ids=repr)
def test_value_whose_text_users_could_share_is_not_a_scope(case: Case, scope: object) -> None:
    case.scope = scope
    response = case.serve("flask")()
    assert not case.runs
    assert response.problem == (500, "configuration")
