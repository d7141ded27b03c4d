"""Converts the package's responses to those of Django."""

from collections.abc import Collection
from http import HTTPStatus

from django.db import connections
from django.http import HttpResponse

from .._database.drivers import Django
from .._http.status import is_server_error
from .._http.stored import Response

# An attribute of an `early_problem`.
_IS_EARLY = "_idempotency_early_problem"


def problem_response(problem: Response) -> HttpResponse:
    roll_back_request_transactions()
    return django_response(problem)


def early_problem(problem: Response) -> HttpResponse:
    """Responds in place of a view that has not run. Like a replay, a 4xx leaves the transactions around it alone."""
    response = problem_response(problem) if is_server_error(problem.status) else django_response(problem)
    setattr(response, _IS_EARLY, True)
    return response


def in_place_of_exception(response: HttpResponse) -> HttpResponse:
    """Rolls back ATOMIC_REQUESTS for an `early_problem`, because the exception may have interrupted a decorator."""
    if hasattr(response, _IS_EARLY):
        roll_back_request_transactions()
    return response


def is_in_progress(response: HttpResponse) -> bool:
    """Whether this is the 409 of an inner adapter, which asks for a retry, unlike a view's own 409."""
    return response.status_code == HTTPStatus.CONFLICT and hasattr(response, _IS_EARLY)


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
