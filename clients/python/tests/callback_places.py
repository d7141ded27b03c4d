"""Runs a service function unprotected, or in one of the places where the package runs it in a transaction."""

import uuid
from contextlib import nullcontext, suppress
from copy import copy

import django_support
import pg_idempotency as package
from django.db.transaction import atomic
from django.http import HttpResponse
from pg_idempotency.http import Recovered, recover_attempts
from rules_support import call_asgi, flask_app, send_to
from sqlalchemy.util import greenlet_spawn
from test_fastapi_comparison import S, application
from test_rules_django import protected

SESSION, ASYNC_SESSION = "sqlalchemy session", "async sqlalchemy session"
PLACES = "route", "once", "consume", "savepoint", "record", "recovery"


def exists(place, kind):
    if place == "route":
        return kind in (SESSION, ASYNC_SESSION, "django")
    if place == "savepoint":
        return kind in (SESSION, "django")
    return place != "recovery" or "async" not in kind


class Delivery:
    """One request or message. Each place is a method that calls `work(subject)`, and raises if it fails."""

    def __init__(self, subject):
        self.subject = subject
        self.choose_new_key()

    def choose_new_key(self):
        self.subject.scope, self.operation = uuid.uuid4().hex, None

    def unprotected(self, work):
        subject = self.subject
        subject.wait(greenlet_spawn(work, subject)) if "async" in subject.kind else work(subject)
        if hasattr(subject.connection, "commit"):
            subject.wait(subject.connection.commit())

    def once(self, work):
        self.subject.once(lambda _: work(self.subject), commit=True)

    def consume(self, work, commit=True):
        self.subject.call("consume", "m", None, lambda _: work(self.subject), commit=commit)

    def savepoint(self, work):
        """consume() in the caller's transaction."""
        with atomic() if self.subject.kind == "django" else nullcontext():
            self.consume(work, commit=False)
        self.subject.connection.commit()

    def record(self, work):
        self.subject.attempt(lambda _: "ch_1", record=lambda *_: work(self.subject))

    def recovery(self, work):
        if not self.operation:
            self.operation = f"o{uuid.uuid4().hex}:v1"
            with suppress(ZeroDivisionError):
                package.attempt(self.subject.database, "ada", self.operation, "k", {}, lambda _: 1 / 0)
        verdict = Recovered(package.Result("ch_1"), lambda _: work(self.subject))
        assert not recover_attempts(self.subject.connection, self.operation, lambda _: verdict, 0).failed

    def route(self, work):
        subject = copy(self.subject)

        def handler(session):
            subject.connection = session
            work(subject)
            subject.wait(session.commit())

        async def get_session():
            async with subject.connection as session:
                yield session

        async def endpoint(session: S):
            await greenlet_spawn(handler, session)

        headers = {"Idempotency-Key": subject.scope}
        if subject.kind == ASYNC_SESSION:
            status = subject.wait(call_asgi(application(endpoint, get_session, mode="transaction"), headers))
        elif subject.kind == SESSION:
            status = send_to(flask_app(handler, bind=subject.connection.bind))(headers).status_code
        else:
            status = django_support.sender(protected(lambda _: work(subject) or HttpResponse()))(headers).status_code
        assert status < 300
