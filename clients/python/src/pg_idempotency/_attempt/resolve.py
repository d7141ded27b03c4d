"""Lets an operator reconcile one unknown attempt of mode="attempt"."""

from enum import Enum
from typing import Final

from .._database.drivers import driver
from .._database.statements import DEFAULT_SCHEMA, Key
from .._http.stored import DEFAULT_OPERATION, Response, replayable
from .._support.option_forms import checked


class RunAgain(Enum):
    """The type of `RUN_AGAIN`."""

    RUN_AGAIN = "retry"


RUN_AGAIN: Final = RunAgain.RUN_AGAIN
"""The verdict that the handler had no effect, so that the next retry runs it again."""


def resolve_attempt(
    connection: object,
    scope: str,
    key: str,
    response: Response | RunAgain,
    *,
    note: str,
    operation: str = DEFAULT_OPERATION,
    schema: str = DEFAULT_SCHEMA,
) -> None:
    """Reconciles an unknown attempt of a route with `mode="attempt"`, by recording an operator's verdict.

    `scope` and `key` are the `scope` and `request_key` that the view `idempotency_attention` lists. Retries then get
    `response`, whose status is 200 to 599; that verdict is final. With `RUN_AGAIN`, the next retry runs the handler.
    `note` gives the reason, for the attempt's history. The connection is synchronous, and its role needs `operate`
    access. Commits unless a transaction is open.

    The verdict applies at once, even to a run that began after your check. So pass `RUN_AGAIN` or a failure only if the
    handler has stopped, and the provider did nothing and can no longer act. An empty search result is no proof. To
    detect a later run, use the SQL function `reconcile_attempt` with `expected_token`.

    Raises `InvalidArgumentError` if the response could not be replayed, and `WrongStateError` if the attempt is
    in progress or finished, or if no attempt has this scope, operation and key.
    """
    schema = checked("schema", schema)
    verdict, result = ("retry", None) if response is RUN_AGAIN else ("completed", replayable(response))
    driver(connection).require_postgresql().commit(Key(schema, scope, operation, key).reconcile(verdict, note, result))
