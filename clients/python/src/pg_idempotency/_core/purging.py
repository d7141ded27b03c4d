"""Chooses the statements of a purge, for synchronous and asynchronous connections."""

import time
from datetime import timedelta

from .._database.statements import PURGE_STEP, Call, Row, may_call, purge_batch, purge_step
from .._support.option_forms import checked


class Purge:
    """One pass over the tables. Run `call` in a transaction and pass its row to `advance`, until `call` is None."""

    def __init__(self, schema: str, batch_size: int, time_limit: float | timedelta | None) -> None:
        self._batch_size: int = checked("batch_size", batch_size)
        self._schema: str = checked("schema", schema)
        self._limit: float | None = checked("time_limit", time_limit)
        self._started = time.monotonic()
        self._has_step: bool | None = None
        self.call: Call | None = may_call(self._schema, PURGE_STEP)
        self.total = 0

    def advance(self, row: Row) -> None:
        schema, size = self._schema, self._batch_size
        if self._has_step is None:
            # The extension has the step since 0.9.0. Without it, each batch begins a new pass over the tables.
            self._has_step = bool(row[0])
            self.call = purge_step(schema, size, None) if self._has_step else purge_batch(schema, size)
            return
        self.total += row[0]
        has_ended = row[1] is None if self._has_step else row[0] < size
        if has_ended or (self._limit is not None and time.monotonic() - self._started >= self._limit):
            self.call = None
        elif self._has_step:
            self.call = purge_step(schema, size, row[1])
