"""The only loop that retries a statement after a temporary failure. attempt() and mode="attempt" share it."""

import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from .._database.statements import Result
from .._support.blocking import resolved
from .lease import Lease

T = TypeVar("T")
_FIRST_PAUSE, _LONGEST_PAUSE = 0.1, 1.0


class Wait:
    """A period, starting now, in which a run keeps trying to store its outcome after errors that `applies` accepts."""

    def __init__(
        self,
        lease: Lease,
        outcome: str,
        seconds: float,
        applies: Callable[[Exception], bool],
        sleep: Callable[[float], object],
    ) -> None:
        self._lease, self._outcome, self._applies, self._sleep = lease, outcome, applies, sleep
        self._deadline, self._pause = time.monotonic() + seconds, _FIRST_PAUSE

    async def pause(self, error: Exception) -> bool:
        """Sleeps until the next try. Returns False at once if there must be none."""
        remaining = self._deadline - time.monotonic()
        if remaining <= 0 or not self._applies(error):
            return False
        self._lease.warn_waiting(self._outcome)
        await resolved(self._sleep(min(self._pause, remaining)))
        self._pause = min(self._pause * 2, _LONGEST_PAUSE)
        return True


async def retrying(
    step: Callable[[Exception | None], Awaitable[T]], is_brief: Callable[[Exception], bool], wait: Wait | None = None
) -> T:
    """Runs the step, again at once if `is_brief` accepts its error, and then for as long as `wait` allows.

    The step receives the previous try's error. That try may have committed; the fencing token makes a retry safe.
    """
    failure: Exception | None = None
    while True:
        try:
            return await step(failure)
        except Exception as error:
            retries_at_once = failure is None and is_brief(error)
            if not (retries_at_once or (wait and await wait.pause(error))):
                raise
            failure = error


def outcome_name(result: Result | None, is_free: bool) -> str:
    """Names the outcome for the log."""
    if result:
        return "refused" if result.refused else "completed"
    return "released" if is_free else "failed"
