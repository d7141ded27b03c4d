"""Scopes for a project with one schema per tenant, and for a guest checkout."""

import secrets

from django.core.exceptions import PermissionDenied
from django.db.models import Model
from django.http import HttpRequest, HttpResponse


class TenantRequest(HttpRequest):
    tenant: Model
    """Middleware sets this, as that of django-tenants does."""


def tenant_and_user(request: TenantRequest) -> str:
    if not request.user.is_authenticated:
        raise PermissionDenied
    return f"{request.tenant.pk}:{request.user.pk}"


def start_checkout(request: HttpRequest) -> HttpResponse:
    response = HttpResponse()
    response.set_signed_cookie("checkout", secrets.token_urlsafe(), httponly=True, secure=True, samesite="Lax")
    return response


def checkout_id(request: HttpRequest) -> str:
    if not (checkout := request.get_signed_cookie("checkout", default=None)):
        raise PermissionDenied
    return f"checkout:{checkout}"
