import os

from django_app import Order, Response, api_view, app, idempotent, path, transaction, urlpatterns  # noqa: F401


@transaction.atomic
def create(request):
    return Response({"id": Order.objects.create(customer=request.user.pk, item=request.data["item"]).pk}, status=201)


if os.environ["MODE"] == "package":
    create = idempotent(scope=lambda request: request.user.pk)(create)
urlpatterns.append(path("bench", api_view(["POST"])(create)))
