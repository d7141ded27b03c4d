import os

from django_app import Order, Response, api_view, app, idempotent, path, urlpatterns  # noqa: F401

# isort: split
from django.db import transaction

MODE = os.environ["MODE"]


def create(request):
    return Response({"id": Order.objects.create(customer=request.user.pk, item=request.data["item"]).pk}, status=201)


if MODE != "transaction":
    create = transaction.atomic(create)
if MODE != "plain":
    create = idempotent(scope=lambda request: request.user.pk, mode=MODE)(create)
urlpatterns.append(path("bench", api_view(["POST"])(create)))
