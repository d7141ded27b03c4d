"""django-ninja, with the settings, the model and the other routes of django_app.py."""

from django_app import Order, app, urlpatterns  # noqa: F401

# isort: split
from django.http import HttpRequest
from django.urls import path
from ninja import NinjaAPI, Schema, Status
from ninja.security import HttpBearer
from pg_idempotency.django import idempotent


class BearerName(HttpBearer):
    """Stands in for real authentication: the bearer token is the customer's name."""

    def authenticate(self, request: HttpRequest, token: str) -> str:
        return token


class Authenticated(HttpRequest):
    auth: str


class NewOrder(Schema):
    item: str


class Created(Schema):
    id: int


api = NinjaAPI(auth=BearerName())


@api.post("/orders", response={201: Created})
@idempotent(scope=lambda request: request.auth, mode="transaction")
def create_order(request: Authenticated, order: NewOrder) -> Status[Order]:
    return Status(201, Order.objects.create(customer=request.auth, item=order.item))


urlpatterns[0] = path("", api.urls)  # type: ignore[call-overload]  # Replaces /orders.
