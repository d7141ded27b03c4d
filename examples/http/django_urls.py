"""A urls.py that protects every Django REST framework view of an application."""

# REST framework 3.14 does not accept type arguments for its views.
# mypy: disable-error-code="type-arg"

import secrets

from django.db import models
from django.http import HttpRequest
from django.urls import URLPattern, URLResolver, include, path
from pg_idempotency.django import idempotent, idempotent_patterns
from rest_framework import permissions, routers, serializers, viewsets
from rest_framework.decorators import api_view, permission_classes
from rest_framework.request import Request
from rest_framework.response import Response


class CustomerOrder(models.Model):
    item: "models.TextField[str, str]" = models.TextField()
    customer: "models.TextField[str, str]" = models.TextField()

    class Meta:
        app_label, db_table = "shop", "orders"


class OrderSerializer(serializers.ModelSerializer):
    class Meta:
        model, fields = CustomerOrder, ["id", "item"]


class OrderViewSet(viewsets.ModelViewSet):
    serializer_class = OrderSerializer
    permission_classes = [permissions.IsAdminUser]  # Runs before a replay.

    def get_queryset(self) -> "models.QuerySet[CustomerOrder]":  # A replay skips this.
        return CustomerOrder.objects.filter(customer=self.request.user.pk)

    def perform_create(self, serializer: serializers.BaseSerializer) -> None:
        serializer.save(customer=self.request.user.pk)


@api_view(["POST"])
@permission_classes([permissions.IsAuthenticated])
@idempotent(scope=lambda request: request.user.pk, mode="attempt", operation="app:v1", store_body=False)
def create_token(request: Request) -> Response:
    return Response({"token": secrets.token_urlsafe()}, status=201)


router = routers.DefaultRouter()
router.register("orders", OrderViewSet, basename="order")
urlpatterns: list[URLPattern | URLResolver] = [
    path("", include(router.urls)),
    path("tokens", create_token, name="token"),
]


def is_exempt(request: HttpRequest) -> bool:
    match = request.resolver_match
    return match is not None and match.url_name in {"login", "token", "payment"}


urlpatterns = idempotent_patterns(
    urlpatterns, scope=lambda request: request.user.pk, mode="transaction", exempt=is_exempt
)
