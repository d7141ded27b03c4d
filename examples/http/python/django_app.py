"""A Django REST framework project in one file."""

# For brevity, the views read request.data without validating it in a serializer.
# mypy: disable-error-code="call-overload, union-attr"

import os
from dataclasses import dataclass
from typing import Any

from django.conf import settings
from django.core.wsgi import get_wsgi_application

MIDDLEWARE = ["pg_idempotency.django.IdempotencyMiddleware"]
settings.configure(
    ALLOWED_HOSTS=["127.0.0.1", "localhost"],
    SECRET_KEY=os.urandom(32).hex(),
    ROOT_URLCONF=__name__,
    MIDDLEWARE=MIDDLEWARE,
    DATABASES={
        "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "CONN_MAX_AGE": 600}
    },
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": [f"{__name__}.BearerName"],
        "DEFAULT_PERMISSION_CLASSES": ["rest_framework.permissions.IsAuthenticated"],
        "DEFAULT_RENDERER_CLASSES": ["rest_framework.renderers.JSONRenderer"],
        "UNAUTHENTICATED_USER": None,
    },
)
app = get_wsgi_application()


@dataclass
class Customer:
    pk: str
    is_authenticated: bool = True


class BearerName:
    """Stands in for real authentication: the bearer token is the customer's name."""

    def authenticate(self, request: "Request") -> tuple[Customer, None] | None:
        name = request.headers.get("Authorization", "").removeprefix("Bearer ")
        return (Customer(name), None) if name else None

    def authenticate_header(self, request: "Request") -> str:
        return "Bearer"


# These modules read the settings when they are imported.
# ruff: noqa: E402
from django.db import connection, models, transaction
from django.urls import path
from mail import send_invitation
from payments.handler import pay
from pg_idempotency.django import current_attempt, idempotent
from rest_framework.decorators import api_view
from rest_framework.request import Request
from rest_framework.response import Response


class Order(models.Model):
    customer: "models.TextField[str, str]" = models.TextField()
    item: "models.TextField[str, str]" = models.TextField()

    class Meta:
        app_label, db_table = "shop", "orders"


class Invitation(models.Model):
    customer: "models.TextField[str, str]" = models.TextField()
    email: "models.TextField[str, str]" = models.TextField()

    class Meta:
        app_label, db_table = "shop", "invitations"


def commit(function: str, *arguments: object) -> Any:
    # A durable block fails inside another transaction, such as that of ATOMIC_REQUESTS.
    with transaction.atomic(durable=True), connection.cursor() as cursor:
        cursor.callproc(function, list(arguments))
        return cursor.fetchone()


@api_view(["POST"])
@idempotent(scope=lambda request: request.user.pk, mode="transaction")
def create_order(request: Request) -> Response:
    order = Order.objects.create(customer=request.user.pk, item=request.data["item"])
    return Response({"id": order.pk}, status=201)


@api_view(["POST"])
@idempotent(scope=lambda request: request.user.pk, mode="attempt", operation="app:v1")
def invite(request: Request) -> Response:
    email = request.data["email"]
    invitation = Invitation.objects.create(customer=request.user.pk, email=email)
    send_invitation(email)
    return Response({"id": invitation.pk}, status=201)


@transaction.non_atomic_requests  # Under ATOMIC_REQUESTS, the payment's row would not commit before the charge.
@api_view(["POST"])
@idempotent(scope=lambda request: request.user.pk, mode="attempt", operation="charge:v1", required=True)
def create_payment(request: Request) -> Response:
    attempt = current_attempt(request)
    return Response(*pay(attempt, commit, str(request.user.pk), request.data))


urlpatterns = [
    path("orders", create_order),
    path("invitations", invite),
    path("payments", create_payment),
]
