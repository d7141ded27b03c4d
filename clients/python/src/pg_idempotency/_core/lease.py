"""The parts of an attempt that both versions of attempt() and mode="attempt" share."""

import json
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any
from uuid import uuid4

from .._database.statements import OUTCOME, Argument, Call, Key, Outcome, Result, Row, integer, interval, jsonb, text
from .._support.log import fields, logger
from ..errors import (
    ConfigurationError,
    IdempotencyError,
    InProgressError,
    NotPerformedError,
    OutcomeUnknownError,
    ResponseNotStoredError,
    TransientStatusError,
    UnavailableError,
    WrongStateError,
    classify,
    sqlstate,
)

Send = Callable[[Call], Awaitable[Row]]
"""Commits one call."""
DEFAULT_LEASE = 30.0
DEFAULT_ATTEMPT_TIMEOUT = 900.0
STATEMENT_WAIT = 0.1
"""How long a duplicate waits for a statement of the key's owner. Giving up writes an error to the server's log."""
NOT_STARTED = "the handler did not start"
OUTCOME_UNKNOWN = "the outcome of the request with this idempotency key is not known yet"
TRANSACTIONAL_TESTS = "SELECT nullif(current_setting('idempotency.transactional_tests', true), '')::boolean"
_FAIL_ATTEMPT = "pg_catalog.to_regproc(pg_catalog.quote_ident(?::text) || '.fail_attempt')::pg_catalog.oid"
_UNDEFINED_FUNCTION = "42883"
_CALLED = "the provider was called, but its response was not stored"
_CONVERTED = (
    "the connection did not return the provider key as a string and the attempt's number as an integer; "
    "use a connection without custom conversions for the types text and integer"
)
OPEN_TRANSACTION = (
    "attempt() cannot run inside a transaction, because its record must commit before the provider is called; "
    "commit immediately before the call, under ATOMIC_REQUESTS use transaction.non_atomic_requests, "
    'or protect the route with mode="attempt" instead'
)


@dataclass
class Attempt:
    """The argument of the function that calls the provider."""

    provider_key: str
    """The idempotency key to send to the provider. It is the same on every retry."""
    request: Any
    """The request as the first caller passed it."""
    number: int
    """Counts the owners of this key, from 1."""
    lease_lost: bool = False
    """Becomes true if a renewal finds that the lease was lost. Start no further provider calls then."""
    _may_have_acted: bool = field(default=False, compare=False, repr=False)

    @property
    def may_have_acted(self) -> bool:
        """Whether an earlier run of this key may have reached the provider. If so, store only the provider's refusal.

        A refusal by your own check would hide what that run did. With a 0.5.0 database, this is true for every run
        after the first.
        """
        return self._may_have_acted


class Lease:
    """The calls of one owner of an attempt. Its coroutines suspend only if `send` does.

    A note is stored and logged, so it must not contain request data.
    """

    def __init__(self, key: Key, seconds: float) -> None:
        self.key, self.seconds, self.duration = key, seconds, interval(seconds)
        self.token = "?::text::uuid", str(uuid4())
        # The lease survives one failed renewal.
        self.renewal_interval = seconds / 3
        self.may_have_acted = self._has_warned = self._has_marked = False
        self._is_database_current: bool | None = None

    def begin(self, request: object, wait_timeout: float | None) -> Call:
        arguments = jsonb(request), self.duration, self.token, interval(wait_timeout)
        columns = f"{OUTCOME}, provider_key, request::text, attempt, extract(epoch FROM retry_after)::float8"
        return self.key.call("begin_attempt", columns, *arguments)

    def renew(self) -> Call:
        return self.key.call("renew_attempt", "state", self.token, self.duration)

    def finish(self, result: Result, columns: str = OUTCOME) -> Call:
        return self.key.finish(result, token=self.token, columns=columns)

    def end(self, function: str, note: str, *arguments: Argument) -> Call:
        """Ends the ownership without a result."""
        return self.key.call(function, "state", self.token, text(note), *arguments)

    async def is_database_current(self, send: Send) -> bool:
        """Whether the database has the functions of 0.6.0. Calling a missing one would log an error on the server."""
        if self._is_database_current is None:
            arguments = (_FAIL_ATTEMPT, self.key.schema), text("EXECUTE")
            row = await send(Call("pg_catalog", "has_function_privilege", "*", arguments))
            self._is_database_current = row[0] is True
        return self._is_database_current

    async def _send_if_current(self, send: Send, call: Call) -> Row | None:
        """Returns None if the database does not have the function."""
        try:
            return await send(call) if await self.is_database_current(send) else None
        except Exception as error:
            # After an update of the extension, a session can still have the old library.
            if _UNDEFINED_FUNCTION not in (sqlstate(error), sqlstate(error.__cause__ or error)):
                raise
            self._is_database_current = False
            return None

    async def prepare(self, send: Send, acquired: Row) -> None:
        """Sets `may_have_acted`. If this raises an error, the key has been given up, and the handler must not run."""
        try:
            provider_key, number = acquired[4], acquired[6]
            if not (isinstance(provider_key, str) and provider_key and isinstance(number, int)):
                raise ConfigurationError(_CONVERTED)
            self.may_have_acted = number > 1
            if self.may_have_acted:
                call = self.key.call("attempt_may_have_acted", "may_have_acted", self.token)
                self.may_have_acted = not (row := await self._send_if_current(send, call)) or row[0] is not False
        except Exception:
            await self.give_up(send, NOT_STARTED, is_free=True)
            raise

    async def fail_if_transient(self, send: Send, status: int) -> str | None:
        """Ends the attempt if the contract lists the status, and returns its state. A 0.5.0 database gives None."""
        if status < 400:
            return None
        note = f"transient status {status}"
        row = await self._send_if_current(send, self.end("fail_attempt", note, integer(status)))
        if not row or not row[0]:
            return None
        self.warn(note)
        return str(row[0])

    async def require_final(self, send: Send, status: int) -> None:
        """Raises the error that completing the attempt would raise, but without an entry in the server's log."""
        if await self.fail_if_transient(send, status):
            raise TransientStatusError(f"a response with status {status} is not final")

    async def mark_unknown(self, send: Send, note: str) -> None:
        """Prevents another run, even of a repeatable operation."""
        self.warn(note)
        if not self._has_marked:
            with suppress(WrongStateError):  # An operator has decided.
                await send(self.end("mark_attempt_unknown", note))
            self._has_marked = True

    async def give_up(self, send: Send, note: str, *, is_free: bool = False) -> str | None:
        """Ends a run without a result. Returns "freed" or the key's state, or None if nothing could be recorded."""
        try:
            if is_free and not self._has_marked:
                with suppress(WrongStateError):  # The lease has expired, and a retry has made the key unknown.
                    await send(self.end("release_attempt", note))
                    if self.may_have_acted:
                        self.warn(f"{note}, but an earlier run may have acted")
                    return "freed"
            state = await self._fail(send, note)
        except Exception:
            self.warn_unrecorded(note)
            return None
        except BaseException:
            self.warn(f"the outcome could not be recorded ({note})")
            raise
        if state not in ("completed", "refused", "abandoned"):
            self.warn(note)
        return state

    async def _fail(self, send: Send, note: str) -> str:
        if row := await self._send_if_current(send, self.end("fail_attempt", note)):
            return str(row[0])
        for function in "retry_attempt", "mark_attempt_unknown":
            with suppress(WrongStateError):  # The operation is not repeatable, or the outcome is already unknown.
                return str((await send(self.end(function, note)))[0])
        return "unknown"

    def warn(self, reason: str) -> None:
        """Logs, once for this run, that the key is left without an outcome."""
        if not self._has_warned:
            self._has_warned, key = True, self.key
            line = fields(operation=key.operation, scope=key.scope, key=key.key, reason=reason)
            logger.warning("idempotency key has no outcome: %s", line)

    def warn_unrecorded(self, note: str) -> None:
        """Call this while handling the error."""
        logger.exception("could not record the end of an attempt (%s)", note)
        self.warn(f"the outcome could not be recorded ({note})")


async def begun(owner: Lease, send: Send, request: object, wait_timeout: float | None) -> Attempt | Outcome:
    row = await send(owner.begin(request, wait_timeout))
    if row[0] == "acquired":
        await owner.prepare(send, row)
        return Attempt(row[4], json.loads(row[5]), row[6], _may_have_acted=owner.may_have_acted)
    require_finished(row[0], row[7])
    return Outcome.of(row)


async def give_up_after(owner: Lease, send: Send, error: BaseException, result: Result | None) -> None:
    """`result` is what the callback has returned. The note omits the message, which may contain request data."""
    await owner.give_up(send, type(error).__name__, is_free=isinstance(error, NotPerformedError) and result is None)


def require_finished(state: str, retry_after: float | None = None) -> None:
    """Raises the error for a key that has no stored response and that the caller does not own."""
    if state == "in_progress":
        error = InProgressError("a request with this idempotency key is in progress")
        error.retry_after = retry_after
        raise error
    if state not in ("completed", "refused"):
        raise OutcomeUnknownError(OUTCOME_UNKNOWN)


def completion(owner: Lease, result: Result) -> Call:
    try:
        return owner.finish(result)
    except (TypeError, ValueError, RecursionError) as error:
        raise ResponseNotStoredError(f"{_CALLED}: {error}; return plain JSON values from the callback") from error


def is_lost(error: BaseException) -> bool:
    """Whether the error has ended the connection."""
    # psycopg2 and asyncpg report a closed connection without a SQLSTATE. Between the server's last message and the end
    # of the stream, asyncpg reports an internal error.
    name = type(error).__name__
    if name == "InternalClientError" or (name == "InterfaceError" and "closed" in str(error)):
        return True
    code = sqlstate(error)
    return isinstance(classify(error), UnavailableError) and (not code or code.startswith(("08", "57P", "25P03")))


def failure(error: BaseException, result: Result | None) -> BaseException:
    """Returns the error to raise once the callback has started. `result` is what the callback has returned."""
    known, raised = classify(error), error
    # A 4xx response would tell the client that nothing has happened.
    is_misleading = known and known.http_status < 500 and known.http_status != 409
    if result is None:
        if is_misleading:
            raised = ResponseNotStoredError("the provider may have been called, but the result was not stored")
    elif is_lost(error):
        raised = ResponseNotStoredError(
            "the provider was called, but the database connection was lost, so its response may not have been stored"
        )
    elif is_misleading:
        raised = ResponseNotStoredError(_CALLED)
    elif not str(error).startswith(_CALLED):
        error.add_note(_CALLED)
    if result and isinstance(raised, IdempotencyError):
        raised.response = result.response
    return raised


@contextmanager
def best_effort(action: str) -> Iterator[None]:
    """Logs a failure. At worst the lease expires, which is safe."""
    try:
        yield
    except Exception:
        logger.warning("could not %s", action, exc_info=True)
