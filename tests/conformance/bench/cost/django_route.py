"""The Django application, with a plain view. See processes.py."""

import json
import os

from by_hand import fingerprint, statements
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpResponse
from django.urls import path

SQL, MODE, BY_HAND = statements("%s"), os.environ["CALL"].removesuffix("_mode"), "BY_HAND" in os.environ
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "CONN_MAX_AGE": None}
settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATA_UPLOAD_MAX_MEMORY_SIZE=16 << 20,
    DATABASES={"default": database},
    MIDDLEWARE=[] if BY_HAND else ["pg_idempotency.django.IdempotencyMiddleware"],
    ROOT_URLCONF=__name__,
)


def row(name, *values):
    with connection.cursor() as cursor:
        cursor.execute(SQL[name], values)
        return cursor.fetchone()


def insert(request):
    return json.dumps({"id": row("insert", json.loads(request.body)["item"])[0]})


def created(body):
    return HttpResponse(body, status=201, content_type="application/json")


def transaction_by_hand(request):
    key, sent = request.headers["Idempotency-Key"], fingerprint(request.method, request.path, request.body)
    with transaction.atomic():
        state, response = row("reserve", key, sent)
        if state == "acquired":
            row("complete", key, response := insert(request))
    return created(response)


def attempt_by_hand(request):
    key, sent = request.headers["Idempotency-Key"], fingerprint(request.method, request.path, request.body)
    state, response, token, _ = row("begin_attempt", key, sent)
    if state == "acquired":
        row("complete_attempt", key, token, response := insert(request))
    return created(response)


if BY_HAND:
    view = attempt_by_hand if MODE == "attempt" else transaction_by_hand
else:
    from pg_idempotency.django import idempotent

    view = idempotent(scope=lambda _: "ada", mode=MODE)(lambda request: created(insert(request)))
urlpatterns, app = [path("orders", view)], get_wsgi_application()
