"""Sends two keyed requests under gevent, whose patches need a process of their own. Prints their statuses."""

import os
import sys
import uuid

from gevent import monkey

framework, setup = sys.argv[1:]
driver = setup.split()[0]
if setup == "psycopg imported first":
    import psycopg  # noqa: F401
monkey.patch_all()
if driver == "psycopg2":
    sys.modules["psycopg"] = None  # Django would prefer it.
if setup == "psycopg2 with a callback":
    from psycopg2 import extensions, extras

    extensions.set_wait_callback(extras.wait_select)

OPTIONS = {"scope": lambda *_: "ada", "mode": "transaction", "unused_transaction": "ignore"}
urlpatterns = []


def flask_client():
    from flask import Flask
    from pg_idempotency.flask import Idempotency
    from sqlalchemy import create_engine
    from sqlalchemy.orm import scoped_session, sessionmaker

    app, session = Flask(__name__), scoped_session(sessionmaker(create_engine(f"postgresql+{driver}://shop@")))
    app.post("/")(Idempotency(session=session, **OPTIONS)()(lambda: ("", 201)))
    return app.test_client()


def django_client():
    import django
    from django.conf import settings
    from django.http import HttpResponse
    from django.test import Client
    from django.urls import path
    from pg_idempotency.django import idempotent

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "USER": "shop"}
    settings.configure(ALLOWED_HOSTS=["testserver"], ROOT_URLCONF=__name__, DATABASES={"default": database})
    django.setup()
    urlpatterns.append(path("", idempotent(**OPTIONS)(lambda _: HttpResponse(status=201))))
    return Client()


client = flask_client() if framework == "flask" else django_client()
for _ in range(2):
    print(client.post("/", headers={"Idempotency-Key": uuid.uuid4().hex}).status_code)
