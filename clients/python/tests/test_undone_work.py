"""Mistakes in a call of a core function that would leave its work undone without an error."""

import asyncio
from contextlib import nullcontext
from functools import partial

import pytest
from pg_idempotency import ResponseNotStoredError
from test_core import never, subject  # noqa: F401

# ruff: noqa: F811
BOTH_VERSIONS = pytest.mark.parametrize("subject", ["psycopg", "asyncpg"], indirect=True)
CALLS = {"once": ["work:v1"], "consume": [], "attempt": ["book:v1"]}


def call(subject, name, key, fn, **options):
    return subject.call(name, *CALLS[name], key, None, fn, **options)


async def send(*_):
    never()


class Sender:
    async def __call__(self, *_):
        never()


class Observable:
    """Has the methods of ReactiveX's class."""

    subscribe = pipe = never


@pytest.mark.parametrize("subject", ["psycopg"], indirect=True)
@pytest.mark.parametrize("callback", [send, partial(send, 1), Sender()], ids=["function", "partial", "object"])
def test_asynchronous_callback_is_rejected_before_the_claim(subject, callback):
    with pytest.raises(TypeError, match="^fn is asynchronous.*pg_idempotency.aio"):
        subject.attempt(callback, "book:v1")
    with pytest.raises(TypeError, match="^record is asynchronous"):
        subject.attempt(never, "book:v1", record=callback)
    assert subject.attempt(lambda run: run.number, "book:v1").response == 1


@pytest.mark.parametrize("subject", ["psycopg"], indirect=True)
def test_proxy_that_runs_an_asynchronous_function_is_accepted(subject):
    async def book(_):
        return "booked"

    class Proxy:
        """Passes for the function that it wraps, as a decorator of the package wrapt does."""

        __class__ = type(book)

        def __getattr__(self, name):
            return getattr(book, name)

        def __call__(self, run):
            return asyncio.run(book(run))

    assert subject.attempt(Proxy(), "book:v1").response == "booked"


@BOTH_VERSIONS
@pytest.mark.parametrize("name", CALLS)
def test_missing_value_in_an_id_is_reported_once(subject, name, logged):
    argument, runs = "message_id" if name == "consume" else "key", []
    for key in "None-1", "nullable", "x7QNaN", "invoice-none":
        call(subject, name, key, lambda _: runs.append(1))
    assert logged("") == []
    for word in "None", "undefined", "null", "NaN":
        for key in f"invoice-{word}", word:
            call(subject, name, key, lambda _: runs.append(1))
        assert len(logged(f"{argument} ends in {word},")) == 1
    assert (len(runs), logged("invoice")) == (12, [])


@BOTH_VERSIONS
@pytest.mark.parametrize(("value", "warning"), [(OSError("secret"), "an exception"), (Observable(), "an Observable")])
@pytest.mark.parametrize("name", [*CALLS, "record"])
def test_result_that_is_not_a_success_is_reported_once(subject, name, value, warning, logged):
    # These two also store the result, and it is not JSON.
    error = {"once": TypeError, "attempt": ResponseNotStoredError}.get(name)
    for key in "a", "b":
        with pytest.raises(error) if error else nullcontext():
            if name == "record":
                assert call(subject, "attempt", key, lambda _: 1, record=lambda *_: value).state == "completed"
            else:
                assert call(subject, name, key, lambda _: value)
    assert (len(logged(f"returned {warning}")), logged("secret")) == (1, [])
