"""Converts between the package's responses and those of Starlette and ASGI."""

from collections.abc import Iterable

from fastapi import Response

from .. import http

STATUS_CHECKS = "pg_idempotency.status_checks"
"""In the ASGI scope: asynchronous functions that reject a status which would hide that writes were rolled back."""


def starlette_response(source: http.Response) -> Response:
    response = Response(source.body, source.status)
    response.raw_headers += encoded(source.headers)
    return response


def encoded(headers: Iterable[tuple[str, str]]) -> list[tuple[bytes, bytes]]:
    return [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers]


def decoded(headers: Iterable[tuple[bytes, bytes]]) -> list[tuple[str, str]]:
    return [(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers]
