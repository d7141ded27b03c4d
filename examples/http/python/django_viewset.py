"""A Django REST framework ViewSet, and a scope for a route that also serves anonymous callers."""

# REST framework 3.14 does not accept type arguments for its views.
# mypy: disable-error-code="type-arg"

from django.db import models
from django.utils.decorators import method_decorator
from pg_idempotency import UNPROTECTED, Unprotected
from pg_idempotency.django import idempotent
from rest_framework import mixins, serializers, viewsets
from rest_framework.exceptions import AuthenticationFailed
from rest_framework.request import Request


class Order(models.Model):
    item: "models.TextField[str, str]" = models.TextField()
    customer: "models.TextField[str, str]" = models.TextField()

    class Meta:
        app_label, db_table = "shop", "orders"


class OrderSerializer(serializers.ModelSerializer):
    class Meta:
        model, fields = Order, ["id", "item"]


@method_decorator(idempotent(scope=lambda request: request.user.pk, mode="transaction"), name="create")
class OrderViewSet(mixins.CreateModelMixin, viewsets.GenericViewSet):
    serializer_class = OrderSerializer


def user_or_guest(request: Request) -> str | Unprotected:
    if request.user.is_authenticated:
        return str(request.user.pk)
    if "Authorization" in request.headers:  # The token is invalid or has expired.
        raise AuthenticationFailed
    return UNPROTECTED
