"""One exception class per error reason, and the translation of driver errors to them."""

import re
from collections.abc import Iterator
from typing import Any, ClassVar, Literal

Entry = Literal[
    "a-function-is-not-found",
    "a-route-is-not-set-up",
    "two-adapters-conflict",
    "an-option-is-rejected",
    "the-request-body-was-already-read",
    "a-scope-is-rejected",
    "a-key-or-message-id-is-rejected",
    "a-handler-cannot-run-in-the-transaction",
    "a-4xx-response-follows-a-write",
    "a-write-bypasses-the-transaction",
    "a-lock-ends-before-the-commit",
    "concurrent-requests-can-stall",
    "a-response-is-not-stored",
    "an-attempt-cannot-start",
]


class IdempotencyError(Exception):
    """Base class. If the database reported the error, the driver's exception is `__cause__`."""

    reason: ClassVar[str] = "idempotency_error"
    """The error's stable name, which error responses contain as `error.code`."""
    http_status: ClassVar[int] = 500
    """The status of the error response that the adapters send."""
    response: Any = None
    """The provider's response, if `attempt` has called the provider and could not store the response."""


class InvalidArgumentError(IdempotencyError):
    """An argument is missing, malformed, too long or out of range."""

    reason, http_status = "idempotency_invalid_argument", 400


class RequestMismatchError(IdempotencyError):
    """The key was used for a different request."""

    reason, http_status = "idempotency_request_mismatch", 422
    detail: str = ""
    """The database's DETAIL, which names the differing paths if the contract stores them."""


class AbandonedError(IdempotencyError):
    """The key was canceled."""

    reason, http_status = "idempotency_abandoned", 410


class GoneError(IdempotencyError):
    """The key was used or abandoned, and no response is stored."""

    reason, http_status = "idempotency_gone", 410


class InProgressError(IdempotencyError):
    """Another transaction or attempt holds the key. Retry later with the same key."""

    reason, http_status = "idempotency_in_progress", 409
    retry_after: float | None = None
    """The seconds until the current worker's lease ends, unless it is renewed. None if unknown."""


class StaleAttemptError(IdempotencyError):
    """Another worker has taken over. Or a failover has lost the attempt, and a retry would call the provider again."""

    reason, http_status = "idempotency_stale_attempt", 409


class ScopeError(IdempotencyError):
    """The database role has no grant for the scope."""

    reason, http_status = "idempotency_scope", 403


class InsufficientBalanceError(IdempotencyError):
    """The account's balance is less than the amount."""

    reason, http_status = "idempotency_insufficient_balance", 403


class UnfinishedError(IdempotencyError):
    """The transaction tried to commit an unfinished reservation."""

    reason = "idempotency_unfinished"


class WrongStateError(IdempotencyError):
    """The record's state does not permit the call."""

    reason = "idempotency_wrong_state"


class SameTransactionError(IdempotencyError):
    """An attempt was finished in the transaction that began it."""

    reason = "idempotency_same_transaction"


class TransientStatusError(IdempotencyError):
    """The contract does not allow a response with this status to be stored."""

    reason, http_status = "idempotency_transient_status", 503


class InTransactionError(IdempotencyError):
    """The call is not allowed inside a transaction."""

    reason = "idempotency_in_transaction"


class OutcomeUnknownError(IdempotencyError):
    """The provider may have performed the attempt. Unless the contract waives it, an operator must reconcile it."""

    reason, http_status = "idempotency_outcome_unknown", 409


class NotPerformedError(IdempotencyError):
    """Raise this in an attempt only if the provider certainly did nothing. It releases the attempt."""

    reason, http_status = "idempotency_not_performed", 503


class InvalidKeyError(IdempotencyError):
    """The Idempotency-Key header is missing, malformed or repeated."""

    reason, http_status = "idempotency_invalid_key", 400


class RequestTooLargeError(IdempotencyError):
    """The request body exceeds the limit."""

    reason, http_status = "idempotency_request_too_large", 413


class NotAcceptableError(IdempotencyError):
    """The retry does not accept the stored response's Content-Encoding, and the package cannot decode it."""

    reason, http_status = "idempotency_not_acceptable", 406


class ResponseNotStoredError(IdempotencyError):
    """The response could not be stored. In transaction mode, the work was rolled back.

    In `attempt`, the provider may have acted, and `record` may have committed unconfirmed. Retry with the same key.
    """

    reason = "idempotency_response_not_stored"


class UnavailableError(IdempotencyError):
    """The database failed temporarily. Retry with the same key."""

    reason, http_status = "idempotency_unavailable", 503


class ConfigurationError(IdempotencyError):
    """The application or the operation's contract is set up incorrectly."""

    reason = "idempotency_configuration"


_BY_REASON = {error.reason: error for error in IdempotencyError.__subclasses__()}
# Parses a frozen wording: every release of the database objects must keep this prefix of DETAIL.
_REASON = re.compile(r"Reason: (idempotency_\w+)\.")
_DRIVERS = ("psycopg", "asyncpg", "sqlalchemy", "django.db")
# Connection failures, shutdown, serialization failure, deadlock, lock timeout, too many connections, read-only server.
_TEMPORARY = ("08", "57P", "25P03", "40001", "40P01", "55P03", "53300", "25006")
# asyncpg raises the last of these while none of its hosts is the primary.
_NO_CONNECTION = frozenset({"OperationalError", "TimeoutError", "TargetServerAttributeNotMatched"})
# The rest of class 22, such as a division by zero or an exhausted sequence, is a fault of the server.
_UNACCEPTABLE_VALUE = frozenset("22001 22003 22007 22008 22009 22015 22021 22023 22032 22P02 22P03 22P05".split())
_UNDEFINED_SCHEMA_OR_FUNCTION = ("3F000", "42883")


def _driver_errors(error: BaseException | None) -> Iterator[BaseException]:
    """Unwraps ORM errors. An application's own exception is not unwrapped: it has already chosen a response."""
    while error is not None and is_driver_error(error):
        yield error
        error = error.__cause__


def is_driver_error(error: BaseException) -> bool:
    return type(error).__module__.startswith(_DRIVERS)


def sqlstate(error: BaseException) -> str:
    """Returns the SQLSTATE of a driver or ORM error, or an empty string."""
    for cause in _driver_errors(error):
        if code := getattr(getattr(cause, "diag", cause), "sqlstate", None):
            return str(code)
    return ""


def _by_reason(error: BaseException) -> IdempotencyError | None:
    """Returns the package's exception for the reason in a database error's constraint name or DETAIL, or None."""
    for cause in reversed(list(_driver_errors(error))):  # An ORM's wrapper copies only some fields.
        fields = getattr(cause, "diag", cause)
        # An error that a Citus worker reports has no constraint name.
        detail = str(getattr(fields, "message_detail", None) or getattr(fields, "detail", ""))
        reason = _REASON.match(detail)
        if kind := _BY_REASON.get(getattr(fields, "constraint_name", None) or (reason[1] if reason else "")):
            message = getattr(fields, "message_primary", None) or getattr(fields, "message", "")
            if kind is WrongStateError:
                # The server has one message for all wrong states. DETAIL names the state, and HINT the remedy.
                hint = getattr(fields, "message_hint", None) or getattr(fields, "hint", None) or ""
                message = f"{message}.{_REASON.sub('', detail)} {hint}".rstrip()
            known = kind(message)
            if isinstance(known, RequestMismatchError):
                known.detail = detail
            return known
    return None


def classify(error: BaseException) -> IdempotencyError | None:
    """Recognizes error reasons, unacceptable values and temporary failures. Returns None for any other error."""
    if isinstance(error, IdempotencyError):
        return error
    if known := _by_reason(error):
        return known
    code = sqlstate(error)
    # Errors that the driver detects have no SQLSTATE.
    names = set() if code else {type(cause).__name__ for cause in _driver_errors(error)}
    if code in _UNACCEPTABLE_VALUE or "DataError" in names:
        return InvalidArgumentError("the request contains a value that the database cannot accept")
    lost = getattr(error, "connection_invalidated", False) or names & _NO_CONNECTION
    if lost or code.startswith(_TEMPORARY):
        return UnavailableError("the database could not complete the request; retry with the same key")
    return None


def _names_missing_function(error: BaseException) -> bool:
    """Whether the schema or function that the statement names does not exist.

    Only an error in the statement itself has a position; one in a trigger that the statement fires has none.
    """
    fields = [getattr(cause, "diag", cause) for cause in _driver_errors(error)]
    positions = (getattr(field, "statement_position", None) or getattr(field, "position", None) for field in fields)
    return sqlstate(error) in _UNDEFINED_SCHEMA_OR_FUNCTION and any(positions)


class translated:
    """Encloses the package's own call of a function, and never application code.

    Raises errors that have a reason as their class, and reports a missing installation. Other errors pass through.
    """

    def __init__(self, schema: str, function: str) -> None:
        self._schema, self._function = schema, function

    def __enter__(self) -> None:
        pass

    def __exit__(self, _class: object, error: BaseException | None, _traceback: object) -> None:
        if not isinstance(error, Exception):
            return
        if known := _by_reason(error):
            raise known from error
        if _names_missing_function(error):
            raise setup_error(
                f'schema "{self._schema}" has no function {self._function} of version 0.9.0 or later, so "idempotency" '
                "is not installed there or is too old; run pg_idempotency.install(connection) or, in Django, "
                "pg_idempotency.django.migration() in a migration, update an extension with ALTER EXTENSION "
                "idempotency UPDATE and idempotency_sync_grants(), or pass the schema of an installation as schema=",
                "a-function-is-not-found",
            ) from error


def is_lost(error: BaseException) -> bool:
    """Whether the error has ended the connection."""
    # psycopg2 and asyncpg report a closed connection without a SQLSTATE. Between the server's last message and the end
    # of the stream, asyncpg reports an internal error.
    name = type(error).__name__
    if name == "InternalClientError" or (name == "InterfaceError" and "closed" in str(error)):
        return True
    code = sqlstate(error)
    # The codes are a connection failure, a shutdown or terminated session, and the idle-in-transaction timeout.
    return isinstance(classify(error), UnavailableError) and (not code or code.startswith(("08", "57P", "25P03")))


def is_advisory_deadlock(error: BaseException) -> bool:
    """Whether the error is a deadlock whose cycle has an advisory lock, which every language shows as four numbers."""
    fields = (getattr(cause, "diag", cause) for cause in _driver_errors(error))
    details = (getattr(field, "message_detail", None) or getattr(field, "detail", "") for field in fields)
    return sqlstate(error) == "40P01" and any(re.search(r"\[\d+,\d+,\d+,\d+\]", str(each)) for each in details)


def differing_paths(detail: str) -> list[str]:
    """Returns the paths in the DETAIL of a mismatch, whose format docs/reference-errors.md defines."""
    paths = detail.partition("Differing paths: ")[2].removesuffix(".").removesuffix(", and possibly more")
    # A name can contain a comma, so this splits only before a slash or an ellipsis.
    return re.split(r", (?=/|…|\.\.\.)", paths) if paths else []


def setup_error(message: str, entry: Entry = "a-route-is-not-set-up") -> ConfigurationError:
    return ConfigurationError(with_entry(message, entry))


def with_entry(message: str, entry: Entry) -> str:
    """Appends a link to an entry of the troubleshooting page. Never use it for a response to the client."""
    return f"{message}. See troubleshooting.md#{entry} in the manual (pg_idempotency/docs)."
