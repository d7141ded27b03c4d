"""The rules for a protected route, shared by the Django and FastAPI adapters."""

import re
from dataclasses import dataclass
from typing import TypedDict
from uuid import UUID

from ._drivers import Driver
from ._sql import DEFAULT_SCHEMA, Key, Outcome, Result
from .errors import (
    ConfigurationError,
    InvalidArgumentError,
    RequestTooLargeError,
    ResponseNotStoredError,
    TransientStatusError,
    sqlstate,
)
from .http import Response, parse_key

MAX_REQUEST_BYTES = 16 * 1024 * 1024
IN_FAILED_TRANSACTION = "25P02"


class Options(TypedDict, total=False):
    """Keyword arguments of the adapters. docs/http.md describes them; times are in seconds."""

    operation: str
    required: bool
    wait_timeout: float | None
    rollback_client_errors: bool
    max_request_bytes: int
    max_response_bytes: int
    response_timeout: float
    schema: str
    scope_setting: str | None


@dataclass(frozen=True)
class Route:
    operation: str = "http:v1"
    required: bool = False
    wait_timeout: float | None = 0
    rollback_client_errors: bool = False
    max_request_bytes: int = MAX_REQUEST_BYTES
    max_response_bytes: int = 8 * 1024 * 1024  # In base64, this still fits the default contract.
    response_timeout: float = 60
    schema: str = DEFAULT_SCHEMA
    scope_setting: str | None = None

    def __post_init__(self) -> None:
        # The database's error for an invalid operation or scope would reach the client as 400.
        if not re.fullmatch(r"[a-z0-9][a-z0-9_.-]*:v[0-9]+", self.operation):
            raise ConfigurationError(f"operation {self.operation!r} must be a name and a version, such as 'orders:v1'")

    def applies(self, method: str | None, header: str | None) -> bool:
        return method not in ("GET", "HEAD", "OPTIONS") and (self.required or header is not None)

    def key(self, scope: object, header: str | None) -> Key:
        name = str(scope) if isinstance(scope, str | int | UUID) and not isinstance(scope, bool) else ""
        if not name.strip() or len(name.encode()) > 255:
            raise ConfigurationError(
                "scope must return a string of 1 to 255 bytes, an integer or a UUID; authenticate the request first"
            )
        return Key(self.schema, name, self.operation, parse_key(header), self.scope_setting)

    def reserve(self, database: Driver, key: Key, request: object) -> Response | None:
        """Returns the stored response, or None if this transaction has reserved the key."""
        row = database.call(key.reserve(request, self.wait_timeout))
        if row[0] == "acquired":
            return None
        outcome = Outcome.of(row)
        return Response.replay(outcome.http_status, outcome.response)

    def is_final(self, status: int) -> bool:
        if status >= 500 or status in (401, 408, 409, 425, 429):
            return False
        return status < 400 or not self.rollback_client_errors

    def check_response_size(self, size: int) -> None:
        if size > self.max_response_bytes:
            raise ResponseNotStoredError(f"the response exceeds max_response_bytes ({self.max_response_bytes})")

    def timeout_error(self) -> ResponseNotStoredError:
        return ResponseNotStoredError(f"the response did not end within response_timeout ({self.response_timeout} s)")


def check_request_size(size: int, limit: float) -> None:
    if size > limit:
        raise RequestTooLargeError(f"the request body exceeds {limit} bytes")


def store(database: Driver, key: Key, response: Response) -> bool:
    """Returns False if the transaction must roll back, although the response may still be sent."""
    try:
        database.call(key.finish(Result(response.stored(), response.status), columns="state"))
    except TransientStatusError:
        return False
    except InvalidArgumentError as error:
        raise ResponseNotStoredError(str(error)) from error
    except Exception as error:
        if sqlstate(error) != IN_FAILED_TRANSACTION:
            raise
        return aborted(response)
    return True


def aborted(response: Response) -> bool:
    """The result of `store` for an aborted transaction, which must never be reported as a success."""
    if response.status < 400:
        raise ResponseNotStoredError(
            "the handler reported success in an aborted transaction; catch database errors outside a savepoint block"
        )
    return False
