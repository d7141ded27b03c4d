"""Converts the package's responses to those of Django."""

from collections.abc import Collection

from django.db import connections
from django.http import HttpResponse

from .._database.drivers import Django
from .._http.stored import Response


def problem_response(problem: Response) -> HttpResponse:
    roll_back_request_transactions()
    return django_response(problem)


def roll_back_request_transactions(*, keep: Collection[str] = ()) -> None:
    """Marks the transactions of ATOMIC_REQUESTS for rollback, except those of the aliases in `keep`.

    Once an exception has become a response, Django would otherwise commit them.
    """
    for connection in connections.all(initialized_only=True):
        is_atomic = connection.settings_dict["ATOMIC_REQUESTS"] and connection.alias not in keep
        if is_atomic and Django(connection).in_block():
            connection.set_rollback(True)


def django_response(source: Response) -> HttpResponse:
    response = HttpResponse(source.body, status=source.status)
    del response["Content-Type"]
    for name, value in source.headers:
        response[name] = f"{response[name]}, {value}" if name in response else value
    return response
