"""The application of test_queue.py. Each argument is "migrate", "work", or the fault of a request with a fixed key."""

import os
import signal
import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse
from django.test import Client
from django.urls import path
from pg_idempotency.django import idempotent

if django.VERSION >= (6, 0):
    from django.tasks import task
else:
    from django_tasks import task

settings.configure(
    ALLOWED_HOSTS=["testserver"],
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django_tasks_db"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    TASKS={"default": {"BACKEND": "django_tasks_db.DatabaseBackend"}},
)
django.setup()


def add(item: str) -> None:
    connection.cursor().execute("SELECT add_entry(%s)", [item])


@task()
def send_receipt() -> None:
    add("receipt")


@idempotent(scope=lambda _: "queue", mode="transaction")
def order(request: HttpRequest) -> HttpResponse:
    def reach(fault: str) -> None:
        if request.headers["Fault"] == fault:
            os.kill(os.getpid(), signal.SIGKILL)

    transaction.on_commit(lambda: reach("kill after the commit"))
    add("order")
    send_receipt.enqueue()
    reach("kill before the commit")
    if request.headers["Fault"] == "error":
        raise RuntimeError("the view failed")
    return HttpResponse(status=201)


urlpatterns = [path("", order)]

for step in sys.argv[1:]:
    if step == "migrate":
        call_command("migrate", verbosity=0)
    elif step == "work":
        call_command("db_worker", "--batch", "--no-startup-delay", verbosity=0)
    else:
        response = Client(raise_request_exception=False).post("/", headers={"Idempotency-Key": "k", "Fault": step})
        print(response.status_code, response.get("Idempotent-Replayed", "false"), flush=True)
