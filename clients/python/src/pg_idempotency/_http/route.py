"""The rules for a protected route, shared by all adapters."""

import hmac
import json
import math
import re
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from inspect import iscoroutinefunction
from typing import Any, Final, Literal, Protocol, TypedDict, get_args
from uuid import UUID

from .._core.lease import DEFAULT_ATTEMPT_TIMEOUT, DEFAULT_LEASE, require_finished
from .._database.statements import DEFAULT_SCHEMA, Key, Result, Row
from .._support.log import logger, warn_once
from ..errors import (
    ConfigurationError,
    GoneError,
    InvalidKeyError,
    RequestTooLargeError,
    ResponseNotStoredError,
)
from ..http import DEFAULT_OPERATION, HEADER_NAME, WITHOUT_BODY, Response, parse_key, problem
from .encoding import acceptable
from .events import Mode, OutcomeEvent, Report

MAX_REQUEST_BYTES = 16 * 1024 * 1024
SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
UnusedTransaction = Literal["warn", "error", "ignore"]


class Unprotected(Enum):
    """The type of `UNPROTECTED`."""

    UNPROTECTED = "unprotected"


UNPROTECTED: Final = Unprotected.UNPROTECTED
"""Return this from `scope` to run a request as if it had no key, for example that of an anonymous caller.

Do not return it for expired or invalid credentials: the retry of a committed request would run again. On a route with
`required` or `scope_setting`, the request gets 500.
"""

Owner = str | int | UUID | Unprotected | None


class Options(TypedDict, total=False):
    """Keyword arguments of the adapters. Times are in seconds. A mode ignores the options of the other mode.

    An invalid mode, header name, callback, operation, `fingerprint_secret`, `unused_transaction`, `lease` or
    `attempt_timeout` raises `ConfigurationError` when the route is defined.
    """

    mode: Mode
    """`transaction` runs the handler exactly once, in the transaction that stores the key. `attempt` runs it unchanged
    and at most once. Without a mode, the route uses transaction mode, but a 2xx or 3xx response also commits the
    uncommitted writes of a SQLAlchemy session, and a warning is logged when the route is defined.
    """
    key_header: str
    """The name of the header that contains the key. Default: `Idempotency-Key`."""
    key_from: Callable[..., Any]
    """A function like `scope` that returns the request's key as a string, or None if it has none. It replaces the
    header.
    """
    is_failure: Callable[[Response], bool]
    """A synchronous function of the response, whose body is not compressed. If it returns true or raises an exception,
    the response counts as a 5xx. In transaction mode this rolls back, so select only responses that report no
    successful write.
    """
    on_outcome: Callable[[OutcomeEvent], object]
    """A synchronous function that is called once for each keyed request that reaches the adapter, when the outcome is
    known. Its exceptions are logged and change nothing. It has the request's context variables, but can run in another
    thread or in the event loop, so it should only count or annotate.

    The end of the response waits for it, unless the outcome is recorded later, as when the database is unavailable. In
    Flask, it can run after the teardown functions. In FastAPI's attempt mode, it has the context variables that
    middleware has set, but not those of dependencies.
    """
    store_body: bool
    """If false, only the status is recorded, and a retry gets 410. Default: true."""
    fingerprint_secret: str | bytes | None
    """Keys the stored digests of the query and the body with HMAC-SHA256, so that a reader of the database cannot test
    guesses of a password in them. It must not be empty; use at least 32 random bytes, the same in every process.

    After it is set, changed or removed, the retry of an earlier request gets 422, and the handler does not run. The
    client must not send that request with a new key. Default: None, which stores plain SHA-256 digests.
    """
    operation: str
    """The operation whose contract applies: a name and a version, such as `orders:v1`. Routes with the same operation
    share their keys. Default: `http:v1`.
    """
    required: bool
    """Rejects a request without a key with 400, instead of running it unprotected. Default: false."""
    wait_timeout: float | None
    """How long a retry waits for the first request before it gets 409. Default: 0. None uses the database's setting in
    transaction mode, and does not wait in attempt mode. A waiting retry keeps the connection that its authentication
    has used, and with a synchronous handler also its thread.
    """
    rollback_client_errors: bool
    """Transaction mode: rolls back every 4xx response instead of storing it. Default: false."""
    max_request_bytes: int
    """The largest request body. A larger one gets 413. Default: 16 MiB."""
    max_response_bytes: int
    """The largest response body. In base64, it must also fit the contract's size limit. A larger response rolls back
    with 500 in transaction mode. In attempt mode it is sent, and a retry gets 410. Default: 8 MiB.
    """
    response_timeout: float
    """Transaction mode: the time limit for a response stream, after which the request rolls back with 500. It cannot
    interrupt a synchronous iterator that is blocked. Default: 60.
    """
    schema: str
    """The schema of the extension or the SQL edition. Default: `idempotency`."""
    scope_setting: str | None
    """A PostgreSQL setting, such as `app.tenant_id`, that is set to the scope during the transaction. In attempt mode,
    it applies only to the package's statements.
    """
    keep_committed_writes: bool
    """Transaction mode, for compatibility: a 4xx response, raised or returned, keeps the writes that the application
    has committed, and is stored with them. Prefer attempt mode. Default: false.
    """
    unused_transaction: UnusedTransaction
    """Transaction mode: what to do if a handler succeeds without using the request's transaction. `warn`, the default,
    logs once per route, and `error` rolls back with 500.
    """
    durable_replays: bool
    """Makes a replay wait until the stored response is durable. Only the SQL edition needs it. The role needs EXECUTE
    on `pg_logical_emit_message`. Default: false.
    """
    require_postgresql: bool
    """If false, a keyed request runs unprotected on another database, such as SQLite, instead of getting 500. Default:
    true.
    """
    lease: float
    """Attempt mode: how long a key stays in progress after a crash; at least 0.001. A thread, or in FastAPI a task,
    renews it every third of its length. Default: 30.
    """
    attempt_timeout: float
    """Attempt mode: how long the lease of a running handler is renewed; at least 0.001. The key then becomes `unknown`,
    but a later response is still stored unless an operator has decided. Default: 900.
    """
    attempt_pool: Any
    """Attempt mode: a dedicated SQLAlchemy `Engine` for the package's statements, or in FastAPI also an `AsyncEngine`.
    Handlers must not use it.

    By default, each process opens up to four connections per engine or Django database, with the same `connect_args`,
    creator, connect hooks or OPTIONS. Idle ones stay open until `engine.dispose()`. An engine with `NullPool` is used
    directly. If the database is unavailable when the outcome is to be recorded, the response is sent, and the package
    keeps trying for 60 seconds.
    """


class Database(Protocol):
    def is_postgresql(self) -> bool: ...


@dataclass(frozen=True)
class Route:
    mode: Mode | None = None
    key_header: str = "Idempotency-Key"
    key_from: Callable[..., Any] | None = None
    is_failure: Callable[[Response], bool] | None = None
    store_body: bool = True
    operation: str = DEFAULT_OPERATION
    required: bool = False
    wait_timeout: float | None = 0
    rollback_client_errors: bool = False
    max_request_bytes: int = MAX_REQUEST_BYTES
    max_response_bytes: int = 8 * 1024 * 1024  # In base64, this still fits the default contract.
    response_timeout: float = 60
    schema: str = DEFAULT_SCHEMA
    scope_setting: str | None = None
    keep_committed_writes: bool = False
    unused_transaction: UnusedTransaction = "warn"
    durable_replays: bool = False
    require_postgresql: bool = True
    lease: float = DEFAULT_LEASE
    attempt_timeout: float = DEFAULT_ATTEMPT_TIMEOUT
    attempt_pool: Any = None
    fingerprint_secret: str | bytes | None = field(default=None, repr=False)
    on_outcome: Callable[[OutcomeEvent], object] | None = None

    def __post_init__(self) -> None:
        # The database's error for an invalid operation or scope would reach the client as 400.
        if not re.fullmatch(r"[a-z0-9][a-z0-9_.-]*:v[0-9]+", self.operation):
            raise ConfigurationError(f"operation {self.operation!r} must be a name and a version, such as 'orders:v1'")
        if self.mode not in (None, *get_args(Mode)):
            raise ConfigurationError(f"mode must be one of {get_args(Mode)}")
        if self.unused_transaction not in get_args(UnusedTransaction):
            raise ConfigurationError(f"unused_transaction must be one of {get_args(UnusedTransaction)}")
        if not isinstance(self.key_header, str) or not HEADER_NAME.fullmatch(self.key_header):
            raise ConfigurationError(f"key_header {self.key_header!r} must be the name of a header")
        for name in ("key_from", "is_failure", "on_outcome"):
            if getattr(self, name) is not None and not callable(getattr(self, name)):
                raise ConfigurationError(f"{name} must be a function")
            if name != "key_from" and iscoroutinefunction(getattr(self, name)):
                raise ConfigurationError(f"{name} must be a synchronous function")
        for name in ("lease", "attempt_timeout"):
            seconds = getattr(self, name)
            if not isinstance(seconds, int | float) or not 0.001 <= seconds < math.inf:
                raise ConfigurationError(f"{name} must be a finite number of seconds, at least 0.001, not {seconds!r}")
        if self.fingerprint_secret is not None and not _is_secret(self.fingerprint_secret):
            raise ConfigurationError("fingerprint_secret must be bytes or a string of valid Unicode, and not be empty")

    def stored_fingerprint(self, fingerprint: dict[str, str]) -> dict[str, str]:
        """Applies `fingerprint_secret`."""
        if self.fingerprint_secret is None:
            return fingerprint
        return fingerprint | {name: _keyed(self.fingerprint_secret, fingerprint[name]) for name in ("query", "body")}

    def sent_key(self, method: str | None, header: Callable[[str], str | None], *request: object) -> str | None:
        """Returns the key as the client has sent it. `request` is the argument of `key_from`, if it takes one."""
        if method in SAFE_METHODS:
            return None
        return self.key_from(*request) if self.key_from else header(self.key_header)

    def applies(self, method: str | None, sent: str | None) -> bool:
        return method not in SAFE_METHODS and (self.required or sent is not None)

    def report(self, sent: str | None) -> Report:
        return Report(None if sent is None else self.on_outcome, self.operation, self.mode or "transaction")

    def key(self, scope: object, sent: str | None) -> Key | None:
        """Returns None if the request is to run unprotected."""
        if scope is UNPROTECTED:
            if self.required or self.scope_setting:
                raise ConfigurationError("scope must not return UNPROTECTED on a route with required or scope_setting")
            return None
        name = str(scope) if isinstance(scope, str | int | UUID) and not isinstance(scope, bool) else ""
        if not name.strip() or "\0" in name or len(name.encode()) > 255:
            raise ConfigurationError(
                "scope must return a string of 1 to 255 bytes without NUL, an integer or a UUID; "
                "authenticate the request first, or return UNPROTECTED for an anonymous caller"
            )
        return Key(self.schema, name, self.operation, self._parse(sent), self.scope_setting)

    def _parse(self, sent: str | None) -> str:
        if not self.key_from:
            return parse_key(sent, self.key_header)
        if sent is None:
            raise InvalidKeyError("the request must have an idempotency key")
        # The client can choose the type of a JSON member, and JSON can hold unpaired surrogates.
        if not isinstance(sent, str) or not sent or re.search("[\0\ud800-\udfff]", sent):
            raise InvalidKeyError("the request's idempotency key must be text that is not empty and has no NUL")
        return sent

    def supports(self, database: Database, require_postgresql: bool = True) -> bool:
        """Returns False if the request is to run unprotected. The argument is the framework's setting."""
        if database.is_postgresql():
            return True
        if self.require_postgresql and require_postgresql:
            raise ConfigurationError(
                "Idempotency-Key needs PostgreSQL; to run without protection on another database, as in tests, pass "
                "require_postgresql=False, or in Django and Flask set IDEMPOTENCY_REQUIRE_POSTGRESQL = False"
            )
        return False

    def has_failed(self, response: Response) -> bool:
        """Whether the status is 5xx, or `is_failure` counts the response as such."""
        if response.status >= 500 or not self.is_failure:
            return response.status >= 500
        try:
            return bool(self.is_failure(acceptable(response, None, self.max_response_bytes)))
        except Exception:
            logger.exception("is_failure raised an error, so the response counts as a failure")
            return True

    def replay(self, row: Row, accept_encoding: str | None) -> Response:
        """Returns the response for a key that another request has used. `row` has the columns of `OUTCOME`."""
        state, _, text, status, *_ = row
        require_finished(state)
        # Only the form of the value matters, and int() rejects very long numbers.
        stored = Response.replay(status, json.loads(text or "null", parse_int=float), text)
        if status in WITHOUT_BODY:  # A strict client or server would reject the body that a handler has added.
            stored = stored._replace(body=b"")
        return acceptable(stored, accept_encoding, self.max_response_bytes)

    def to_store(self, response: Response) -> Result:
        return Result(response.stored(), response.status) if self.store_body else not_stored(response.status)

    def is_final(self, status: int) -> bool:
        if status >= 500 or status in (401, 408, 409, 425, 429):
            return False
        return status < 400 or not self.rollback_client_errors

    def check_response_size(self, size: int) -> None:
        if size > self.max_response_bytes:
            raise ResponseNotStoredError(f"the response exceeds max_response_bytes ({self.max_response_bytes})")

    def timeout_error(self) -> ResponseNotStoredError:
        return ResponseNotStoredError(f"the response did not end within response_timeout ({self.response_timeout} s)")


def declared(options: Options) -> Route:
    """Call this directly from the function that the application calls, so that a warning names the right line."""
    route = Route(**options)
    if route.mode is None:
        caller = sys._getframe(2)
        warn_once(
            f"{caller.f_code.co_filename}:{caller.f_lineno}: the route has no mode, so it gets older defaults, which "
            'can commit writes that the handler has left uncommitted; choose mode="attempt" for an existing handler, '
            'or mode="transaction" for a short one that only works in the database and commits last'
        )
    return route


def _is_secret(value: object) -> bool:
    if isinstance(value, str):  # For a surrogate, encode() would raise an error that contains the secret.
        return bool(value) and not re.search("[\ud800-\udfff]", value)
    return isinstance(value, bytes) and bool(value)


def _keyed(secret: str | bytes, digest: str) -> str:
    return (
        "hmac:" + hmac.digest(secret.encode() if isinstance(secret, str) else secret, digest.encode(), "sha256").hex()
    )


def not_stored(status: int) -> Result:
    """Returns the response that is stored in place of one that must not or cannot be stored."""
    response = problem(GoneError(f"the request ended with status {status}, and its response was not stored"))
    assert response
    return Result(response.stored(), response.status)


def check_request_size(size: int, limit: float) -> None:
    if size > limit:
        raise RequestTooLargeError(f"the request body exceeds {limit} bytes")
