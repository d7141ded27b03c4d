"""The statuses that Django, REST framework and django-ninja send for their own exceptions."""

from typing import Any, cast

from django.core.exceptions import BadRequest, PermissionDenied, SuspiciousOperation
from django.http import Http404
from django.http.multipartparser import MultiPartParserError

from ..._database.drivers import is_instance

CLIENT_ERRORS = Http404, PermissionDenied, BadRequest, SuspiciousOperation, MultiPartParserError
_API_ERRORS = ("rest_framework.exceptions", "APIException"), ("ninja.errors", "HttpError")


def named_status(error: BaseException) -> int | None:
    """Returns the status that a framework's exception names. That of a provider's library names another response."""
    if any(is_instance(error, *name) for name in _API_ERRORS):
        return int(cast(Any, error).status_code)
    if is_instance(error, "ninja.errors", "ValidationError"):
        return 422
    if isinstance(error, Http404 | PermissionDenied):
        return 404 if isinstance(error, Http404) else 403
    return 400 if isinstance(error, CLIENT_ERRORS) else None
