"""Disconnects, timeouts and held responses under ASGI, with a server whose every step the test controls."""

import asyncio
import inspect
import threading
from contextvars import ContextVar
from types import SimpleNamespace

import fastapi
import pytest
from asgiref.sync import markcoroutinefunction
from attempt_support import MIDDLEWARE, route
from comparison import engine
from django.conf import settings
from django.core.handlers.asgi import ASGIHandler
from django.http import HttpResponse, StreamingHttpResponse
from fastapi.responses import StreamingResponse
from pg_idempotency._attempt import store
from pg_idempotency.django import idempotent
from pg_idempotency.fastapi import Idempotency
from pg_idempotency.fastapi._attempt import middleware as _attempt_middleware

timed_out = threading.Event()


class Connection:
    """With the version 2.4 of ASGI, sending to a client that has gone raises an error."""

    def __init__(self, app, version="2.3"):
        self.incoming, self.sent, self.is_gone, self.version = asyncio.Queue(), [], False, version
        self.incoming.put_nowait({"type": "http.request", "body": b"{}"})
        scope = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "asgi": {"spec_version": version}}
        scope["headers"] = [(b"idempotency-key", b"k"), (b"host", b"testserver")]
        self.task = asyncio.create_task(app(scope, self.incoming.get, self.send))

    async def send(self, message):
        if self.is_gone and self.version == "2.4":
            raise ConnectionResetError
        self.sent.append(message)

    async def disconnect(self):
        self.is_gone = True
        self.incoming.put_nowait({"type": "http.disconnect"})
        for _ in range(100):  # Lets the framework react.
            await asyncio.sleep(0)

    @property
    def body(self):
        return b"".join(message.get("body", b"") for message in self.sent)

    async def response(self):
        await asyncio.wait_for(self.task, 120)
        return self.sent[0]["status"], self.body


async def until(condition):
    async with asyncio.timeout(120):
        while not condition():
            await asyncio.sleep(0.005)


def run(test):
    async def checked():
        await test()
        await until(lambda: not store._tasks)

    timed_out.clear()
    asyncio.run(checked())


async def with_timeout(work, response):
    """Behaves as asyncio.wait_for does when the test sets `timed_out`."""
    task = asyncio.ensure_future(work)
    await until(lambda: task.done() or timed_out.is_set())
    if task.done():
        return task.result()
    task.cancel()
    return response


def django_timeout(get_response):
    return markcoroutinefunction(lambda request: with_timeout(get_response(request), HttpResponse(status=429)))


django_timeout.sync_capable, django_timeout.async_capable = False, True


def synchronous(get_response):
    return lambda request: get_response(request)


def asgi_timeout(app):
    async def call(scope, receive, send):
        if response := await with_timeout(app(scope, receive, send), fastapi.Response(status_code=429)):
            await response(scope, receive, send)

    return call


def serve(case, kind, view, middleware=None, **options):
    """`view(kinds)` gets the framework's classes for a plain and a streaming response."""
    options |= {"mode": "attempt"}
    if kind.startswith("django"):
        kinds = SimpleNamespace(plain=HttpResponse, stream=StreamingHttpResponse)
        inner = ["synchronous"] * ("sync" in kind) + ["django_timeout"] * bool(middleware)
        settings.MIDDLEWARE = [MIDDLEWARE, *(f"{__name__}.{name}" for name in inner)]

        async def asynchronous(_):
            return await view(kinds)

        handler = asynchronous if inspect.iscoroutinefunction(view) else lambda _: view(kinds)
        route(idempotent(scope=lambda _: case.scope, **options)(handler))
        return ASGIHandler()
    kinds = SimpleNamespace(plain=fastapi.Response, stream=StreamingResponse)
    app, protection = fastapi.FastAPI(), Idempotency(session=lambda: engine, scope=lambda: case.scope, **options)
    protection.init_app(app)

    async def endpoint():
        return await view(kinds)

    app.post("/")(protection()(endpoint if inspect.iscoroutinefunction(view) else lambda: view(kinds)))
    if kind == "fastapi with tasks":
        timeout = fastapi.Response(status_code=429)
        app.middleware("http")(lambda request, call_next: with_timeout(call_next(request), timeout))
    elif middleware:
        app.add_middleware(asgi_timeout)
    return app


KINDS = ["fastapi", "fastapi with tasks", "django", "django with sync middleware"]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("moment", ["handler", "stream"])
def test_disconnect(case, kind, moment):
    reached, resume = asyncio.Event(), asyncio.Event()

    async def pause_at(place):
        if place == moment:
            reached.set()
            await resume.wait()

    async def chunks():
        yield b"a"
        await pause_at("stream")
        for chunk in (b"b", b"c"):
            await asyncio.sleep(0)
            yield chunk

    async def view(kinds):
        await pause_at("handler")
        return kinds.stream(chunks())

    async def test():
        app = serve(case, kind, view)
        first = Connection(app, "2.4" if (kind, moment) == ("fastapi", "stream") else "2.3")
        await reached.wait()
        await first.disconnect()
        resume.set()
        await first.task
        assert case.find() == "completed"
        assert await Connection(app).response() == (200, b"abc")

    run(test)


@pytest.mark.parametrize("kind", KINDS[:3])
@pytest.mark.parametrize("limit", [{"max_response_bytes": 50}, {"attempt_timeout": 0.2}], ids=str)
def test_endless_stream_ends_after_a_disconnect(case, kind, limit):
    async def chunks():
        yield b"x"
        while "max_response_bytes" in limit or await asyncio.Event().wait():
            await asyncio.sleep(0)
            yield b"x"

    async def view(kinds):
        return kinds.stream(chunks())

    async def test():
        first = Connection(serve(case, kind, view, **limit))
        await until(lambda: first.body)
        await first.disconnect()
        await asyncio.wait_for(first.task, 120)
        await until(lambda: case.find() == "unknown")

    if kind == "django" and not hasattr(ASGIHandler, "listen_for_disconnect"):
        pytest.skip("Django notices a disconnect since 5.0")
    run(test)


@pytest.mark.parametrize("kind", KINDS[:3])
def test_timeout_while_a_thread_runs_the_handler(case, kind):
    """The operation is repeatable, so releasing the key too early would start a second handler."""
    resume = threading.Event()

    def view(kinds):
        case.runs.append(1)
        resume.wait(120)
        return kinds.plain(b"done")

    async def test():
        first = Connection(serve(case, kind, view, "timeout", operation="charge:v1", lease=0.3))
        try:
            await until(lambda: case.runs)
            timed_out.set()
            await until(lambda: first.sent)
            lease = case.find("lease_until::text")
            await until(lambda: case.find("lease_until::text") > lease)
        finally:
            resume.set()
        assert await first.response() == (429, b"")
        await until(case.notes)
        assert (case.find("lease_until::text"), case.find("response"), len(case.runs)) == ("-infinity", None, 1)

    run(test)


@pytest.mark.parametrize("kind", ["fastapi", "django"])
def test_timeout_that_cancels_the_handler(case, kind):
    async def view(_):
        timed_out.set()
        await asyncio.Event().wait()

    async def test():
        assert await Connection(serve(case, kind, view, middleware="timeout")).response() == (429, b"")
        await until(lambda: case.find() == "unknown")

    run(test)


@pytest.mark.parametrize("kind", ["fastapi", "django"])
def test_timeout_during_the_claim_frees_the_key(case, kind, database):
    """A middleware times out while the claim waits for a table lock. The claim then succeeds, and must be undone."""

    async def view(_):
        case.runs.append(1)

    def claim_is_blocked():
        waiting = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"
        return database.execute(waiting).rowcount > 0

    async def test():
        with database.transaction():
            database.execute("LOCK idempotency.idempotency_record")
            client = Connection(serve(case, kind, view, middleware="timeout"))
            await until(claim_is_blocked)
            timed_out.set()
            await until(lambda: client.sent)  # The middleware's response to the timeout.
        await client.task
        # The adapter releases the attempt in the background, with a note in its history.
        await until(case.notes)
        assert case.notes() == ["the handler did not start"]
        assert case.runs == []

    run(test)


def test_timeout_while_a_dependency_commits(case):
    async def session():
        yield
        timed_out.set()
        await asyncio.Event().wait()

    async def test():
        app, protection = fastapi.FastAPI(), Idempotency(scope=lambda: case.scope, mode="attempt", attempt_pool=engine)
        protection.init_app(app)
        app.add_middleware(asgi_timeout)
        app.post("/", dependencies=[fastapi.Depends(session, scope="function")])(protection()(lambda: "done"))
        assert (await Connection(app).response(), case.find()) == ((429, b""), "unknown")

    if not hasattr(fastapi.Depends(), "scope"):
        pytest.skip("in this FastAPI, dependencies exit after the response")
    run(test)


@pytest.mark.parametrize("status", [201, 204])
@pytest.mark.parametrize("slow", ["dependency", "task"])
def test_end_of_the_response_waits_for_dependencies_but_not_for_tasks(case, slow, status, monkeypatch):
    monkeypatch.setattr(_attempt_middleware, "_EXIT_GRACE", 1000)
    reached, resume = asyncio.Event(), asyncio.Event()

    async def pause(place):
        if place == slow:
            reached.set()
            await resume.wait()

    async def session():
        yield engine
        await pause("dependency")

    async def view(tasks: fastapi.BackgroundTasks):
        if slow == "task":
            tasks.add_task(pause, "task")
        return fastapi.Response(b"done" * (status == 201), status)

    async def test():
        app, protection = fastapi.FastAPI(), Idempotency(session=session, scope=lambda: case.scope, mode="attempt")
        protection.init_app(app)
        app.post("/")(protection()(view))
        first = Connection(app)
        await reached.wait()
        if slow == "task":
            await until(lambda: len(first.sent) == 2)
        assert (len(first.sent), case.find()) == (2 if slow == "task" else int(status == 201), "pending")
        resume.set()
        assert await first.response() == await Connection(app).response()

    run(test)


@pytest.mark.parametrize(
    ("is_gone", "cancels", "options", "state"),
    [
        (True, 1, {}, "completed"),
        (True, 1, {"key_from": lambda: "k"}, "completed"),
        (False, 1, {}, "unknown"),
        (True, 2, {}, "unknown"),
        (True, 1, {"attempt_timeout": 0.1}, "unknown"),
    ],
    ids=["disconnect", "key_from", "timeout", "shutdown", "attempt_timeout"],
)
def test_server_cancels_a_fastapi_request(case, is_gone, cancels, options, state, monkeypatch):
    """gunicorn's ASGI worker does so three seconds after a disconnect."""
    monkeypatch.setattr(_attempt_middleware, "key_headers", headers := set())
    monkeypatch.setattr("pg_idempotency.fastapi._attempt.decorator.key_headers", headers)
    reached, resume = asyncio.Event(), asyncio.Event()

    async def view(kinds):
        reached.set()
        await resume.wait()
        return kinds.plain(b"done")

    async def test():
        first = Connection(serve(case, "fastapi", view, **options))
        await reached.wait()
        if is_gone:
            await first.disconnect()
        for _ in range(cancels):
            first.task.cancel()
            for _ in range(100):
                await asyncio.sleep(0)
        if state == "completed":
            resume.set()
        await asyncio.wait([first.task], timeout=120)
        assert first.task.cancelled()
        await until(lambda: case.find() != "pending")
        assert case.find() == state

    run(test)


def test_code_around_fastapi_sees_the_handlers_context_variables(case):
    variable, seen = ContextVar("variable"), []

    async def view(_):
        variable.set("handler")

    async def around(*arguments):
        await serve(case, "fastapi", view)(*arguments)
        seen.append(variable.get(None))

    async def test():
        assert (await Connection(around).response(), seen) == ((200, b"null"), ["handler"])

    run(test)
