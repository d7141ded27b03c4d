"""Decides when attempt() replaces the caller's connection, and for how long it waits for the database."""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from .._database.drivers import AsyncDriver, Driver
from .._database.reconnect import Reconnector, is_conflict
from .._database.statements import Call, Row
from .._support.blocking import resolved
from .lease import Lease
from .retry import Wait, retrying

LONGEST_WAIT = 30.0


class RetryingConnection:
    """Runs the package's own statements, and never application code. Without `may_retry`, each gets one try."""

    def __init__(self, database: Driver | AsyncDriver, *, may_retry: bool) -> None:
        self._database, self._reconnector = database, Reconnector(database)
        self._may_retry = may_retry
        self.may_reconnect = may_retry and self._reconnector.is_orm
        self.sleep = time.sleep if isinstance(database, Driver) else asyncio.sleep
        self._wait: Wait | None = None
        self.has_reconnected = False
        self.outage: Exception | None = None
        """The last error from the database, if it was a temporary one."""
        self.interruption: Exception | None = None
        """An exception that has ended a statement or the wait, and that the caller of attempt() must see."""

    def wait_to_store(self, lease: Lease, outcome: str) -> None:
        """Makes the following statements wait for an unavailable database, with one deadline for all of them."""
        self._wait = Wait(lease, outcome, min(lease.seconds, LONGEST_WAIT), self._is_temporary, self.sleep)

    async def send(self, call: Call) -> Row:
        return cast(Row, await self._run(partial(self._database.commit, call)))

    async def probe(self) -> None:
        if self.may_reconnect:
            await self._run(self._reconnector.probe)

    def _is_brief(self, error: Exception) -> bool:
        return is_conflict(error) or (self.may_reconnect and self._reconnector.is_lost(error))

    def _is_temporary(self, error: Exception) -> bool:
        return is_conflict(error) or (self.may_reconnect and self._reconnector.is_outage(error))

    async def _run(self, statement: Callable[[], object]) -> Any:
        if not self._may_retry:
            return await resolved(statement())
        reconnector = self._reconnector

        async def step(failure: Exception | None) -> Any:
            try:
                if failure and not is_conflict(failure):
                    self.has_reconnected = True
                    await reconnector.reconnect(failure)
                result = await resolved(statement())
            except Exception as error:
                if not reconnector.is_interruption(error):
                    self.outage = error if self._is_temporary(error) else None
                raise
            self.outage = None
            return result

        try:
            return await retrying(step, self._is_brief, self._wait)
        except Exception as error:
            if self._wait and reconnector.is_interruption(error):
                self.interruption = error
            raise
        finally:
            if self.outage and not is_conflict(self.outage):
                await reconnector.discard(self.outage)  # The caller's next statement must not find this connection.
