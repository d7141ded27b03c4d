"""Generated code around the decorator opens blocks, catches exceptions and retries. A key changes only a 5xx's rows."""

import itertools
import random
from contextlib import suppress
from functools import partial, wraps

import pytest
from comparison import LONG, events, new_key, run
from django.core.exceptions import PermissionDenied
from django.db import IntegrityError, OperationalError, connection, connections, transaction
from django.http import HttpResponse
from django_support import add, sender
from pg_idempotency.django import idempotent
from rest_framework.decorators import api_view
from test_django_comparison import operation

ERRORS = LookupError, PermissionDenied, OperationalError


def generate(seed):
    """Returns steps, and the status if the view does not return. A step is a method of `Request` and its arguments."""
    generator, numbers = random.Random(seed), itertools.count()

    def work(owner, depth=0):
        kinds = ["write", "write", "hook", "duplicate", *["block"] * (depth == 0)]
        return [
            ("block", work(owner, 1), generator.choice(["end", "end", "mark"]), True)
            if kind == "block"
            else (kind, f"{owner} {next(numbers)}")
            for kind in generator.choices(kinds, k=generator.choice([0, 0, 1, 1, 2]))
        ]

    def enclose(steps, most):
        for kind in generator.choices([*["block"] * 3, "catch", "catch", "clean_up", "savepoint"], k=most):
            ending, has_savepoint = generator.choice([*["end"] * 5, "mark", "raise"]), generator.random() < 0.85
            arguments = {"block": [ending, has_savepoint], "savepoint": []}.get(kind, [work("code")])
            if generator.random() < 0.7:
                steps = [*work("code"), (kind, steps, *arguments), *work("code")]
        return steps

    steps = enclose([("view", work("view"), generator.choice([*ERRORS, LookupError, 201, 201, 402, 500]))], 2)
    if generator.random() < 0.4:
        steps = [("catch", enclose([("view", work("view"), LookupError)], 2), [*work("code"), *steps])]
    return enclose(steps, 2), generator.choice([303, 402, 500])


class Request:
    """Runs the steps."""

    def __init__(self, call_view, setting):
        self.call_view, self.depth = call_view, int(setting == "ATOMIC_REQUESTS")
        self.request_depth = int(setting != "autocommit")
        """Up to this depth, the adapter responds to a deadlock at once, so no decorator can catch it."""
        self.response, self.has_run = None, False
        self.work, self.of_handler = [], set()
        """A 5xx may undo the view's work. Once it has returned, that includes the blocks around it, and later work."""

    def run(self, steps):
        for kind, *arguments in steps:
            if kind in ("write", "hook", "duplicate"):
                self.work.append(name := arguments[0])
                if self.response or name.startswith("view"):
                    self.of_handler.add(name)
            getattr(self, kind)(*arguments)

    def write(self, name):
        add(name)

    def hook(self, name):
        transaction.on_commit(partial(events.append, name))

    def duplicate(self, name):
        add(name)
        if not self.depth:
            with suppress(IntegrityError):
                add(name)

    def block(self, steps, ending, has_savepoint):
        start, had_response = len(self.work) if has_savepoint or not self.depth else 0, self.response
        self.depth += 1
        try:
            with transaction.atomic(savepoint=has_savepoint):
                self.run(steps)
                if ending == "raise":
                    raise LookupError
                if ending == "mark":
                    transaction.set_rollback(True)
            if self.response is not had_response:
                self.of_handler.update(self.work[start:])
        finally:
            self.depth -= 1

    def savepoint(self, steps):
        if not self.depth or connection.needs_rollback:
            return self.run(steps)
        savepoint, end = transaction.savepoint(), transaction.savepoint_rollback
        try:
            self.run(steps)
            end = transaction.savepoint_commit
        finally:
            if not connection.needs_rollback:
                end(savepoint)

    def catch(self, steps, on_error):
        try:
            self.run(steps)
        except ERRORS:
            self.run(on_error)

    def clean_up(self, steps, on_error):
        try:
            self.run(steps)
        except ERRORS:
            self.run(on_error)
            raise

    def view(self, steps, ending):
        if not self.response and not (self.depth and connection.needs_rollback):
            self.response = self.call_view(partial(self.respond, steps, ending))

    def respond(self, steps, ending):
        self.has_run = True
        self.run(steps)
        if ending is OperationalError and self.depth > self.request_depth:
            with transaction.atomic():
                connection.cursor().execute("DO $$ BEGIN RAISE deadlock_detected; END $$")
        # After commits, only the framework's exception lets an error handler write: "Error handlers in Python".
        if ending is PermissionDenied or (ending in ERRORS and self.of_handler and not self.depth):
            raise PermissionDenied
        if ending in ERRORS:
            raise LookupError
        return HttpResponse(status=ending)


@pytest.mark.parametrize("setting", ["autocommit", "ATOMIC_REQUESTS", "non_atomic_requests"])
@pytest.mark.parametrize("serve", [lambda view: view, api_view(["POST"]), operation], ids=["django", "rest", "ninja"])
def test_generated_decorators(database, monkeypatch, request, serve, setting):
    @idempotent(scope=lambda _: "ada", mode="transaction", unused_transaction="ignore")
    def protected(request, respond=None):
        return respond()

    @wraps(protected)
    def view(request, **_):
        requests.append(Request(lambda respond: protected(request, respond), setting))
        requests[-1].run(steps)
        return requests[-1].response or HttpResponse(status=status)

    monkeypatch.setitem(connections["default"].settings_dict, "ATOMIC_REQUESTS", setting != "autocommit")
    send = sender(transaction.non_atomic_requests(serve(view)) if setting == "non_atomic_requests" else serve(view))
    for number in range(1000 if LONG else 40):
        (steps, status), requests, key = generate(f"{request.node.callspec.id} {number}"), [], new_key()
        connection.rollback_exc = None  # Django would chain the errors of all requests.
        plain, keyed = run(database, send, {}), run(database, send, key)
        expected, kept = {*plain.rows, *plain.events}, {*keyed.rows, *keyed.events}
        may_be_undone = requests[0].of_handler if plain.status >= 500 else set()
        assert keyed.status in ((500, 503) if plain.status == 500 else (plain.status,)), steps
        assert expected - may_be_undone <= kept <= expected, steps
        if any(row.startswith("view") for row in keyed.rows):
            run(database, send, key)
            assert not requests[-1].has_run, steps
