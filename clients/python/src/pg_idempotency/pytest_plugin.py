"""Fixtures for pytest-django. Enable them with `pytest_plugins = ["pg_idempotency.pytest_plugin"]`."""

from collections.abc import Callable
from typing import Any

import pytest

from ._database.statements import DEFAULT_SCHEMA
from .testing import reset


@pytest.fixture(scope="session")
def idempotency_location() -> tuple[str, str]:
    """The database alias and the schema. Override this fixture if they are not the defaults."""
    return "default", DEFAULT_SCHEMA


@pytest.fixture(scope="session")
def _reset_idempotency(
    django_db_setup: None, django_db_blocker: Any, idempotency_location: tuple[str, str]
) -> Callable[[], None]:
    """Resets the keys once per session, installing the SQL edition if needed. Returns the function for later resets."""
    from django.db import connections

    def run() -> None:
        reset(connections[idempotency_location[0]], schema=idempotency_location[1])

    with django_db_blocker.unblock():  # Outside any test's transaction, so that an installation is kept.
        run()
    return run


@pytest.fixture
def idempotency_keys(_reset_idempotency: Callable[[], None], db: None) -> None:
    """Starts the test without stored keys, which Django's flush would keep."""
    _reset_idempotency()
