"""Checks the installed releases of the libraries that an adapter uses."""

import re
import sys
from functools import cache
from importlib import metadata

from ..errors import ConfigurationError
from .log import warn_once

# The oldest tested releases, as in pyproject.toml, by module. An older release may work, so it only causes a warning.
TESTED = {
    "anyio": ("anyio", "4.2"),
    "asyncpg": ("asyncpg", "0.29"),
    "django": ("django", "4.2"),
    "fastapi": ("fastapi", "0.118"),
    "flask": ("flask", "3.0"),
    "ninja": ("django-ninja", "1.3"),
    "psycopg": ("psycopg", "3.1"),
    "psycopg2": ("psycopg2", "2.9"),
    "sqlalchemy": ("sqlalchemy", "2.0"),
}
# With an older release, every request would fail.
_NEEDED = {"anyio": "4.0"}
# These are checked if the application has imported them.
_OPTIONAL = ("asyncpg", "ninja", "psycopg", "psycopg2")


def check_versions(*modules: str) -> None:
    """Raises `ConfigurationError` for a release that cannot work, and logs a warning for one that is not supported."""
    for module in (*modules, *(name for name in _OPTIONAL if name in sys.modules)):
        if message := too_old(module):
            if module in _NEEDED and too_old(module, _NEEDED[module]):
                raise ConfigurationError(message)
            warn_once(message)


def too_old(module: str, minimum: str | None = None) -> str | None:
    """Returns a message if the installed release precedes `minimum`, by default the oldest tested release."""
    name, oldest = TESTED[module]
    if (installed := _installed(name)) and _numbers(installed) < _numbers(minimum or oldest):
        return f"{name} {installed} is too old for pg-idempotency; install {name} {oldest} or later"
    return None


@cache
def _installed(name: str) -> str | None:
    """Returns a distribution's version, or None without metadata, as in a bundled application."""
    for distribution in (name, f"{name}-binary"):
        try:
            return metadata.version(distribution)
        except metadata.PackageNotFoundError:
            continue
    return None


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]
