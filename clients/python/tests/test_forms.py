"""Runs the manual's recipe for HTML forms."""

import re
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from importlib import import_module
from types import SimpleNamespace

import flask_sqlalchemy
import psycopg
import pytest
from attempt_support import route, until
from django.conf import settings
from django.db import connection
from django.test import Client
from test_examples import EXAMPLES

WAITING = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type IN ('Lock', 'Timeout')"


@cache
def example(name):
    class SQLAlchemy(flask_sqlalchemy.SQLAlchemy):
        """Flask-SQLAlchemy 3.0 does not accept the example's base class."""

        def __init__(self, app, model_class):
            super().__init__(app)

    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(EXAMPLES)
        patch.setitem(sys.modules, "payments.handler", SimpleNamespace(pay=None))
        patch.setattr(flask_sqlalchemy, "SQLAlchemy", SQLAlchemy)
        return import_module(name)


def django_browser(customer, monkeypatch):
    def logged_in(request):
        request.user = SimpleNamespace(pk=customer)
        try:
            return example("django_form").order(request)
        finally:
            connection.close()  # The test client leaves the connection of a thread open.

    monkeypatch.setattr(settings, "MIDDLEWARE", ["django.middleware.csrf.CsrfViewMiddleware"])
    route(logged_in)
    client = Client(enforce_csrf_checks=True)
    return lambda form=None: client.post("/", form) if form else client.get("/")


def flask_browser(customer, _monkeypatch):
    app, headers = example("flask_form").app, {"Authorization": f"Bearer {customer}"}
    return lambda form=None: app.test_client().open(
        "/order", method="POST" if form else "GET", data=form, headers=headers
    )


@pytest.fixture(params=[django_browser, flask_browser])
def browser(request, case, monkeypatch):
    return request.param(case.scope, monkeypatch)


def filled(page, item):
    html = page.text if hasattr(page, "text") else page.content.decode()
    return dict(re.findall(r'type="hidden" name="(\w+)" value="(\w+)"', html)) | {"item": item}


def orders(case):
    return [item for (item,) in case.database.execute("SELECT item FROM orders WHERE customer = %s", [case.scope])]


def test_corrected_form_runs(case, browser):
    invalid = browser(filled(browser(), "x" * 21))
    assert (invalid.status_code, invalid.headers["Content-Type"]) == (422, "text/html; charset=utf-8")
    corrected = filled(invalid, "lamp")
    first, again = browser(corrected), browser(corrected)
    assert (first.status_code, again.status_code, again.headers["Location"]) == (303, 303, first.headers["Location"])
    assert orders(case) == ["lamp"]


def test_new_page_has_a_new_key(case, browser):
    for _ in range(2):
        page = browser()
        assert "no-store" in page.headers["Cache-Control"] and browser(filled(page, "lamp")).status_code == 303
    assert orders(case) == ["lamp", "lamp"]


def test_double_click_gets_the_first_result(case, browser):
    form = filled(browser(), "lamp")
    with ThreadPoolExecutor() as threads, psycopg.connect() as blocker:
        blocker.execute("LOCK orders")
        clicks = [threads.submit(browser, form) for _ in range(2)]
        until(lambda: case.database.execute(WAITING).rowcount == 2 or any(click.done() for click in clicks))
    first, second = (click.result() for click in clicks)
    assert (first.status_code, second.status_code, first.headers["Location"]) == (303, 303, second.headers["Location"])
    assert orders(case) == ["lamp"]


@pytest.mark.parametrize("framework", ["django", "flask"])
def test_attempt_mode_needs_a_new_key_in_the_page_with_the_errors(case, framework):
    send = case.serve(framework)
    case.respond = lambda _: (200, {}, uuid.uuid4().hex.encode())
    page = send(body=b"item=")
    case.respond = lambda _: (303, {}, b"")
    assert send(body=b"item=lamp").problem == (422, "request_mismatch")
    assert send(page.body.decode(), body=b"item=lamp").status == 303
