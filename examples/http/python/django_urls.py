"""A urls.py that protects every REST framework view. The tables are in schema.sql and services.sql."""

# REST framework 3.14 does not accept type arguments for its views.
# For brevity, two views read request.data without validating it in a serializer.
# mypy: disable-error-code="type-arg, call-overload"

from django.db import models, transaction
from django.http import HttpRequest
from django.urls import URLPattern, URLResolver, include, path
from mail import enqueue_receipt, send_invitation
from pg_idempotency.django import idempotent, idempotent_patterns
from rest_framework import exceptions, permissions, routers, serializers, viewsets
from rest_framework.decorators import api_view, permission_classes
from rest_framework.request import Request
from rest_framework.response import Response


class CustomerOrder(models.Model):
    item: "models.TextField[str, str]" = models.TextField()
    customer: "models.TextField[str, str]" = models.TextField()

    class Meta:
        app_label, db_table = "shop", "orders"


class WrongCode(models.Model):
    customer: "models.TextField[str, str]" = models.TextField()

    class Meta:
        app_label, db_table = "shop", "wrong_codes"


class OrderSerializer(serializers.ModelSerializer):
    class Meta:
        model, fields = CustomerOrder, ["id", "item"]


class OrderViewSet(viewsets.ModelViewSet):
    serializer_class = OrderSerializer
    permission_classes = [permissions.IsAdminUser]  # Runs before a replay.

    def get_queryset(self) -> "models.QuerySet[CustomerOrder]":  # A replay skips this.
        return CustomerOrder.objects.filter(customer=self.request.user.pk)

    def perform_create(self, serializer: serializers.BaseSerializer) -> None:
        order = serializer.save(customer=self.request.user.pk)
        transaction.on_commit(lambda: enqueue_receipt(order.pk))


@api_view(["POST"])
@permission_classes([permissions.IsAuthenticated])
@idempotent(scope=lambda request: request.user.pk, mode="attempt", operation="app:v1")
def invite(request: Request) -> Response:
    send_invitation(request.data["email"])
    return Response(status=204)


@api_view(["POST"])
@permission_classes([permissions.IsAuthenticated])
def check_code(request: Request) -> Response:
    """The count survives the 403, with or without a key. The code stands in for one sent to the customer."""
    if WrongCode.objects.filter(customer=request.user.pk).count() >= 3:
        raise exceptions.Throttled
    if request.data["code"] != "1234":
        WrongCode.objects.create(customer=request.user.pk)
        raise exceptions.PermissionDenied
    return Response(status=204)


router = routers.DefaultRouter()
router.register("orders", OrderViewSet, basename="order")
urlpatterns: list[URLPattern | URLResolver] = [
    path("", include(router.urls)),
    path("invitations", invite, name="invite"),
    path("codes", check_code),
]

EXEMPT = {"login", "invite", "create_payment"}


def is_exempt(request: HttpRequest) -> bool:
    match = request.resolver_match
    return match is not None and match.url_name in EXEMPT


urlpatterns = idempotent_patterns(
    urlpatterns, scope=lambda request: request.user.pk, mode="transaction", exempt=is_exempt
)
