"""Serves one handler that reads its body, in each framework, and calls it as a server does."""

import asyncio
import gzip
import io
import json
from typing import Any, NamedTuple

import fastapi
import flask
import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask
import pytest
from attempt_support import route
from comparison import engine
from django.core.handlers.wsgi import WSGIHandler
from django.http import HttpResponse
from sqlalchemy.orm import Session, scoped_session, sessionmaker

MULTIPART = "multipart/form-data; boundary=b"
FORM = "application/x-www-form-urlencoded"
CUT, MISMATCH = (400, "invalid_argument"), (422, "request_mismatch")
both_modes = pytest.mark.parametrize("mode", ["transaction", "attempt"])


def multipart(*parts, boundary="b"):
    """Each part has the parameters of its Content-Disposition, and its content."""
    start = f"--{boundary}\r\nContent-Disposition: form-data; ".encode()
    return (
        b"".join(start + head + b"\r\n\r\n" + data + b"\r\n" for head, data in parts) + f"--{boundary}--\r\n".encode()
    )


def upload(content, boundary="b"):
    return multipart((b'name="file"; filename="a.txt"', content), boundary=boundary)


class Socket:
    """Like gunicorn's stream, it ends without an error if the client disconnects. A reset raises one."""

    def __init__(self, data, *, is_reset=False):
        self._data, self._is_reset = io.BytesIO(data), is_reset
        self.readline = self._data.readline

    def read(self, size=-1):
        data = self._data.read(size)
        if self._is_reset and len(data) != size:
            raise ConnectionResetError
        return data

    @property
    def position(self):
        return self._data.tell()


class Sent(NamedTuple):
    status: int
    replayed: bool
    body: Any

    @property
    def problem(self):
        return self.status, json.loads(self.body)["error"]["code"].removeprefix("idempotency_")


def wsgi_sender(app):
    def send(body, media=MULTIPART, *, key="k", stream=None, **variables):
        environ = {
            "REQUEST_METHOD": "POST",
            "PATH_INFO": "/",
            "SERVER_NAME": "testserver",
            "SERVER_PORT": "80",
            "CONTENT_TYPE": media,
            "CONTENT_LENGTH": str(len(body)),
            "wsgi.url_scheme": "http",
            "wsgi.input": stream or Socket(body),
            "wsgi.input_terminated": True,
            "wsgi.errors": io.StringIO(),
        } | ({"HTTP_IDEMPOTENCY_KEY": key} if key else {})
        head = []
        response = app(environ | variables, lambda status, headers: head.extend((int(status[:3]), headers)))
        try:
            content = b"".join(response)
        finally:
            response.close()
        return Sent(head[0], any(name.lower() == "idempotent-replayed" for name, _ in head[1]), content)

    return send


def options_of(case, mode, options):
    return {"scope": lambda *_: case.scope, "mode": mode, "unused_transaction": "ignore"} | options


def django_sender(case, mode, handler, *, around=lambda view: view, **options):
    def view(request):
        case.runs.append(result := handler(request))
        return HttpResponse(result)

    route(around(pg_idempotency.django.idempotent(**options_of(case, mode, options))(view)))
    return wsgi_sender(WSGIHandler())


def flask_sender(case, mode, handler, *, prepare=lambda _: None, **options):
    def view():
        case.runs.append(result := handler(flask.request))
        return result

    app, session = flask.Flask(__name__), scoped_session(sessionmaker(engine))
    app.teardown_appcontext(lambda _: session.remove())
    idempotent = pg_idempotency.flask.Idempotency(session=session, **options_of(case, mode, options))
    app.post("/")(idempotent()(view))
    prepare(app)
    if mode == "attempt":
        idempotent.init_app(app)
    return wsgi_sender(app)


def fastapi_sender(case, mode, endpoint, *, prepare=lambda _: None, request_class=None, **options):
    def session():
        with Session(engine) as current:
            yield current

    options = options_of(case, mode, options) | {"scope": lambda: case.scope}
    app, idempotent = fastapi.FastAPI(), pg_idempotency.fastapi.Idempotency(session=session, **options)
    idempotent.init_app(app)

    class Route(idempotent.route_class()):
        def get_route_handler(self):
            async def with_class(request):
                return await handler(request_class(request.scope, request.receive))

            handler = super().get_route_handler()
            return with_class if request_class else handler

    router = fastapi.APIRouter(route_class=Route)
    router.post("/")(endpoint)
    app.include_router(router)
    prepare(app)

    def send(body, media=MULTIPART, *, key="k", chunked=False, arrives=None, **headers):
        """`arrives` is the number of bytes after which the client disconnects."""
        headers |= {"content-type": media} | ({"idempotency-key": key} if key else {})
        headers |= {"transfer-encoding": "chunked"} if chunked else {"content-length": str(len(body))}
        fields = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
        scope = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": fields}
        source, sent = io.BytesIO(body[:arrives]), []

        async def receive():
            if chunk := source.read(65536):
                return {"type": "http.request", "body": chunk, "more_body": source.tell() < len(body)}
            if arrives is None:
                await asyncio.Future()
            return {"type": "http.disconnect"}

        async def collect(message):
            sent.append(message)

        asyncio.run(app(scope, receive, collect))
        is_replay = b"idempotent-replayed" in dict(sent[0]["headers"])
        return Sent(sent[0]["status"], is_replay, b"".join(message.get("body", b"") for message in sent))

    return send


def with_legible_part(amount):
    """Deflate stores incompressible data unchanged, so a parser can find the last file."""
    return gzip.compress(amount) + gzip.compress(b"\r\n" + upload(b"photo"), compresslevel=0)


def assert_protected(send, body, other, *arguments, **options):
    """A key leaves the first response unchanged, a retry gets a replay, and the other body is rejected."""
    plain = send(body, *arguments, key=None, **options)
    assert plain.status == 200, plain
    assert send(body, *arguments, **options) == plain
    assert send(body, *arguments, **options) == plain._replace(replayed=True)
    assert send(other, *arguments, **options).problem == MISMATCH
