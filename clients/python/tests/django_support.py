"""Serves one Django view in process."""

import pytest
from django.conf import settings
from django.db import connection, models
from django.test import Client, override_settings
from django.urls import clear_url_caches, path

urlpatterns = []
MODES = {"transaction": {"mode": "transaction"}, "attempt": {"mode": "attempt", "operation": "mail:v1"}}


class Entry(models.Model):
    item = models.TextField()

    class Meta:
        app_label, db_table = "shop", "entry"


def add(item="a"):
    return Entry.objects.create(item=item)


@pytest.fixture
def with_middleware(database):
    database.execute("DELETE FROM entry")
    with override_settings(MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"]):
        yield


def serve_patterns(patterns):
    settings.ROOT_URLCONF, urlpatterns[:] = __name__, patterns
    clear_url_caches()


def sender(view, data="{}", content_type="application/json", method="post"):
    serve_patterns([path("", view)])

    def send(headers):
        client = Client(raise_request_exception=False)
        response = getattr(client, method)("/", data, content_type=content_type, headers=headers)
        assert (connection.atomic_blocks, connection.execute_wrappers, connection.run_on_commit) == ([], [], [])
        return response

    return send
