"""For an application's own tests: adds a new key to each request that has none. Copy your framework's part."""

from typing import Any
from uuid import uuid4

import flask
from django.core.signals import request_started
from django.dispatch import receiver
from fastapi.testclient import TestClient


@receiver(request_started)
def add_django_key(**signal: Any) -> None:
    environ = signal.get("environ", {})
    environ.setdefault("HTTP_IDEMPOTENCY_KEY", str(uuid4()))


@flask.request_started.connect
def add_flask_key(app: flask.Flask) -> None:
    environ = flask.request.environ
    environ.setdefault("HTTP_IDEMPOTENCY_KEY", str(uuid4()))


def add_fastapi_keys(client: TestClient) -> None:
    client.event_hooks["request"].append(lambda request: request.headers.setdefault("Idempotency-Key", str(uuid4())))
