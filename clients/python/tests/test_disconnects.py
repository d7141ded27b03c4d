"""A handler can read a body that the adapter has received, although the client has left since."""

import asyncio
import threading
from io import BytesIO

import fastapi
import flask
import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask
import pytest
from attempt_support import route, until
from comparison import engine
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.http import HttpResponse
from sqlalchemy.orm import scoped_session, sessionmaker
from test_fastapi_comparison import closing
from werkzeug.test import EnvironBuilder, run_wsgi_app

MULTIPART = "multipart/form-data; boundary=b"
PART = b'--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n%s\r\n--b--\r\n'


class Upload:
    """The handler calls `after_departure`, and stores the content that it then reads in `read`."""

    def __init__(self, is_form, size):
        self.is_form, self.content, self.read = is_form, b"x" * size, None
        self.media_type, self.body = (MULTIPART, PART % self.content) if is_form else ("text/plain", self.content)
        self.has_started, self.has_left = threading.Event(), threading.Event()

    def after_departure(self):
        self.has_started.set()
        assert self.has_left.wait(120)

    def check(self, case):
        assert until(lambda: self.read) == self.content
        until(lambda: case.find() == "completed")

    def send_asgi(self, app, *, cancels=False):
        """`cancels` says that the application ends the request at the disconnect, while the handler continues."""
        headers = {"idempotency-key": "k", "content-type": self.media_type, "content-length": str(len(self.body))}
        pairs = [(name.encode(), value.encode()) for name, value in (headers | {"host": "testserver"}).items()]
        scope = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": pairs}
        messages = [{"type": "http.request", "body": self.body}]

        async def main():
            is_gone, is_noticed = asyncio.Event(), asyncio.Event()

            async def receive():
                if messages:
                    return messages.pop()
                await is_gone.wait()
                is_noticed.set()
                return {"type": "http.disconnect"}

            async def send(_message):
                pass

            request = asyncio.create_task(app(scope, receive, send))
            await asyncio.to_thread(until, self.has_started.is_set)
            is_gone.set()
            if cancels:
                await is_noticed.wait()
                for _ in range(100):  # Lets the cancellation reach every task.
                    await asyncio.sleep(0)
            self.has_left.set()
            await request

        asyncio.run(main())

    def send_wsgi(self, app):
        environment = EnvironBuilder(method="POST", base_url="http://testserver", headers={"Idempotency-Key": "k"})
        stream = BytesIO(self.body)
        self.after_departure = stream.close
        details = {"wsgi.input": stream, "CONTENT_TYPE": self.media_type, "CONTENT_LENGTH": str(len(self.body))}
        run_wsgi_app(app, environment.get_environ() | details, buffered=True)


# Above 2.5 MB, every framework writes an upload to a temporary file.
@pytest.fixture(params=[(False, 1000), (True, 1000), (True, 3_000_000)], ids=["bytes", "form", "large form"])
def upload(request):
    return Upload(*request.param)


@pytest.fixture(params=["transaction", "attempt"])
def options(request):
    return {"mode": request.param, "unused_transaction": "ignore"}


def test_fastapi(case, upload, options):
    async def handler(request: fastapi.Request):
        await asyncio.to_thread(upload.after_departure)
        if upload.is_form:
            async with request.form() as form:
                upload.read = await form["file"].read()
        else:
            upload.read = b"".join([chunk async for chunk in request.stream()])

    app = fastapi.FastAPI()
    idempotent = pg_idempotency.fastapi.Idempotency(session=closing, scope=lambda: case.scope, **options)
    idempotent.init_app(app)
    if options["mode"] == "attempt":
        app.post("/")(idempotent()(handler))
    else:
        app.post("/", dependencies=[idempotent()])(handler)
    upload.send_asgi(app)
    upload.check(case)


def test_flask(case, upload, options):
    def view():
        upload.after_departure()
        upload.read = (flask.request.files["file"] if upload.is_form else flask.request.stream).read()
        return ""

    app, session = flask.Flask(__name__), scoped_session(sessionmaker(engine))
    app.teardown_appcontext(lambda _: session.remove())
    idempotent = pg_idempotency.flask.Idempotency(session=session, scope=lambda: case.scope, **options)
    idempotent.init_app(app)
    app.post("/")(idempotent()(view))
    upload.send_wsgi(app)
    upload.check(case)


@pytest.mark.parametrize("interface", ["wsgi", "asgi"])
def test_django(case, upload, options, interface):
    @pg_idempotency.django.idempotent(scope=lambda _: case.scope, **options)
    def view(request):
        upload.after_departure()
        upload.read = (request.FILES["file"] if upload.is_form else request).read()
        return HttpResponse()

    route(view)
    if interface == "wsgi":
        upload.send_wsgi(WSGIHandler())
    else:
        upload.send_asgi(ASGIHandler(), cancels=hasattr(ASGIHandler, "listen_for_disconnect"))
    upload.check(case)
