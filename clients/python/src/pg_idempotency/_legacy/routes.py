"""Routes without a mode, and keep_committed_writes. The reservations of transaction mode have further branches."""

from traceback import extract_stack

from .._http.option_checks import plain_options
from .._http.options import Options
from .._http.route import Route
from .._http.status import is_success
from .._support.log import warn_once


def declared(options: Options) -> Route:
    """Checks the options and returns their `Route`. Warns if they name no mode.

    Call this directly from the function that the application calls, so that a warning names the right line.
    """
    route = Route(**plain_options(options))
    if route.mode is None:
        caller = extract_stack(limit=3)[0]
        warn_once(
            f"{caller.filename}:{caller.lineno}: the route has no mode, so it gets older defaults, which "
            'can commit writes that the handler has left uncommitted; pass mode="transaction" after checking the '
            'handler (docs/http.md#check-your-handlers), or mode="attempt" only if it has an effect outside the '
            "database, such as mail or a charge (docs/http.md#choose-a-mode)",
            "a-route-is-not-set-up",
        )
    return route


def warn_of_implicit_commit(route_name: str) -> None:
    warn_once(
        f"{route_name}: a request with an Idempotency-Key committed writes that the handler had not "
        'committed; pass mode="transaction" to commit only what the application commits',
        "a-handler-cannot-run-in-the-transaction",
    )


def keeps_writes_after(route: Route, status: int) -> bool:
    return route.keep_committed_writes and not is_success(status)
