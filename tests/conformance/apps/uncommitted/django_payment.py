"""The example's payment, inside a transaction that the helper `commit` cannot end. APP selects the mistake."""

import os

from django_app import app, commit, urlpatterns  # noqa: F401

# isort: split
from django.db import connection, transaction
from django.urls import path
from payments.handler import pay
from pg_idempotency.django import current_attempt, idempotent
from rest_framework.request import Request
from rest_framework.response import Response
from rest_framework.views import APIView

MISTAKES = {"django_atomic": {"ATOMIC_REQUESTS": True}, "django_manual": {"AUTOCOMMIT": False}}
connection.settings_dict.update(MISTAKES[os.environ["APP"]])


class Payments(APIView):
    @transaction.non_atomic_requests  # Django ignores this on a method.
    @idempotent(scope=lambda request: request.user.pk, mode="attempt", operation="charge:v1", required=True)
    def post(self, request: Request) -> Response:
        return Response(*pay(current_attempt(request), commit, request.user.pk, request.data))


urlpatterns.insert(0, path("payments", Payments.as_view()))
