"""An upload with a key, sent through each framework's own test client, as an application's tests send it."""

import io
from typing import Annotated

import fastapi
import flask
import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask
import pytest
from asgiref.sync import async_to_sync
from attempt_support import route
from body_support import both_modes, options_of
from comparison import engine
from django.core.files.uploadedfile import SimpleUploadedFile
from django.http import HttpResponse
from django.test import AsyncClient, Client
from fastapi.testclient import TestClient
from ninja import File, Form, Router, UploadedFile
from ninja import testing as ninja_testing
from rest_framework.decorators import api_view
from rest_framework.test import APIClient
from sqlalchemy.orm import scoped_session, sessionmaker
from test_fastapi_comparison import closing

KEY = {"Idempotency-Key": "k"}


def django_sender(post, view):
    route(view)
    return lambda content: post("/", {"title": "scan", "file": SimpleUploadedFile("a.txt", content)}, headers=KEY)


def django_view(options, receive):
    @pg_idempotency.django.idempotent(**options)
    def view(request):
        return HttpResponse(receive(request.POST["title"], request.FILES["file"].read()))

    return view


def django_client(options, receive):
    return django_sender(Client().post, django_view(options, receive))


def django_async_client(options, receive):
    async def post(*arguments, **keywords):
        return await AsyncClient().post(*arguments, **keywords)

    return django_sender(async_to_sync(post), django_view(options, receive))


def rest_framework_client(options, receive):
    @api_view(["POST"])
    @pg_idempotency.django.idempotent(**options)
    def view(request):
        return HttpResponse(receive(request.data["title"], request.data["file"].read()))

    return django_sender(APIClient().post, view)


def ninja_client(options, receive):
    router = Router()

    @router.post("/")
    @pg_idempotency.django.idempotent(**options)
    def view(request, title: Form[str], file: File[UploadedFile]):
        return receive(title, file.read())

    client = ninja_testing.TestClient(router)
    return lambda content: client.post(
        "/", {"title": "scan"}, FILES={"file": SimpleUploadedFile("a.txt", content)}, headers=KEY
    )


def flask_client(options, receive):
    app, session = flask.Flask(__name__), scoped_session(sessionmaker(engine))
    app.teardown_appcontext(lambda _: session.remove())
    idempotent = pg_idempotency.flask.Idempotency(session=session, **options)
    idempotent.init_app(app)

    @app.post("/")
    @idempotent()
    def view():
        return receive(flask.request.form["title"], flask.request.files["file"].read())

    client = app.test_client()
    return lambda content: client.post(
        "/", data={"title": "scan", "file": (io.BytesIO(content), "a.txt")}, headers=KEY, buffered=True
    )


def fastapi_client(options, receive):
    app, scope = fastapi.FastAPI(), options.pop("scope")
    idempotent = pg_idempotency.fastapi.Idempotency(session=closing, scope=lambda: scope(), **options)
    idempotent.init_app(app)
    router = fastapi.APIRouter(route_class=idempotent.route_class())

    @router.post("/")
    def view(title: Annotated[str, fastapi.Form()], file: fastapi.UploadFile):
        return receive(title, file.file.read())

    app.include_router(router)
    client = TestClient(app)
    return lambda content: client.post("/", data={"title": "scan"}, files={"file": ("a.txt", content)}, headers=KEY)


@both_modes
@pytest.mark.parametrize(
    "client", [django_client, django_async_client, rest_framework_client, ninja_client, flask_client, fastapi_client]
)
def test_upload_arrives_whole_and_once(case, mode, client, monkeypatch):
    def receive(title, content):
        case.runs.append({"title": title, "content": content})
        return "received"

    monkeypatch.setenv("NINJA_SKIP_REGISTRY", "true")
    content = bytes(range(256)) * 400  # More than one chunk of the parsers.
    send = client(options_of(case, mode, {}), receive)
    first, retry, other = send(content), send(content), send(content + b"!")
    assert (first.status_code, retry.status_code, other.status_code) == (200, 200, 422)
    assert retry.headers["Idempotent-Replayed"] == "true"
    assert case.runs == [{"title": "scan", "content": content}]
