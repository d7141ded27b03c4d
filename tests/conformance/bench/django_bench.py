import os

from django_app import Order, Response, api_view, idempotent, path, urlpatterns

# isort: split
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import transaction

MODE = os.environ["MODE"]


def create(request):
    return Response({"id": Order.objects.create(customer=request.user.pk, item=request.data["item"]).pk}, status=201)


if MODE in ("plain", "attempt"):
    create = transaction.atomic(create)
if MODE == "plain":
    settings.MIDDLEWARE = []
else:
    create = idempotent(scope=lambda request: request.user.pk, mode=MODE)(create)
urlpatterns.append(path("bench", api_view(["POST"])(create)))
app = get_wsgi_application()
