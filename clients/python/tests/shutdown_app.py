"""Applications for test_shutdown.py. A handler waits for an advisory lock that the test holds."""

import os

import psycopg


def handle():
    with psycopg.connect() as connection:
        connection.execute("SELECT pg_advisory_xact_lock_shared(5)")
    return "paid"


def scope(*_):
    return os.environ["SCOPE"]


if os.environ["APP"] == "flask":
    import flask
    from pg_idempotency.flask import Idempotency
    from sqlalchemy import create_engine

    app, engine = flask.Flask(__name__), create_engine("postgresql+psycopg://")
    idempotent = Idempotency(session=lambda: engine, scope=scope, mode="attempt")
    idempotent.init_app(app)
    app.post("/")(idempotent()(handle))
elif os.environ["APP"] == "fastapi":
    import fastapi
    from pg_idempotency.fastapi import Idempotency
    from sqlalchemy import create_engine

    app, engine = fastapi.FastAPI(), create_engine("postgresql+psycopg://")
    idempotent = Idempotency(session=lambda: engine, scope=lambda: scope(), mode="attempt")
    idempotent.init_app(app)
    app.post("/")(idempotent()(handle))
else:
    from django.conf import settings
    from django.core import asgi, wsgi
    from django.http import HttpResponse
    from django.urls import path
    from pg_idempotency.django import idempotent

    settings.configure(
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF=__name__,
        MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"],
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    )
    urlpatterns = [path("", idempotent(scope=scope, mode="attempt")(lambda _: HttpResponse(handle())))]
    app = asgi.get_asgi_application() if os.environ["APP"] == "django_asgi" else wsgi.get_wsgi_application()
