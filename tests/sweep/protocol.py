"""Starts a program of `workers`, and delivers jobs to it.

For each line of JSON, a worker connects as the set-up in that order says, and runs one job. It prints each of
`WORKER_STEPS`, and then waits for a line. At the end, it prints "done" and its result. Other lines are its log.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from cases import WORKER_STEPS

PATIENCE = 240
WAITING = "waiting for the database"
KEY = "'sweep', 'send:v1', %(key)s"
# The payment is written as the manual says.
RECORD = "WITH run AS (INSERT INTO record_run VALUES ('{0}')) INSERT INTO payment VALUES ('{0}') ON CONFLICT DO NOTHING"


class Worker:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process, self._reports, self._on_log = process, asyncio.Queue(), print
        self._reader = asyncio.create_task(self._read())

    async def _read(self) -> None:
        """Passes on the log at once, also while a step is waiting."""
        async for data in self._process.stdout:
            is_report = (line := data.decode().strip()) in WORKER_STEPS or line.startswith("done ")
            (self._reports.put_nowait if is_report else self._on_log)(line)
        self._reports.put_nowait(None)

    async def deliver(
        self, order: dict[str, object], on_step: Callable[[str], Awaitable[object]], on_log: Callable[[str], object]
    ) -> list[str]:
        """Returns the words of the result.

        The order has the `set_up`, the `host`, the `key` and the `job`. `record` is a list of statements. `lease` and
        `pool_timeout` are in seconds, and `connections` is the number of idle connections with which a pool starts.
        """
        self._on_log = on_log
        self._process.stdin.write(json.dumps(order).encode() + b"\n")
        while (line := await self._reports.get()) in WORKER_STEPS:
            await on_step(line)
            self._process.stdin.write(b"\n")
        if not line:
            raise EOFError("the worker has exited")
        return line.split()[1:]


@asynccontextmanager
async def start_worker(command: list[str]) -> AsyncIterator[Worker]:
    pipes = {"stdin": asyncio.subprocess.PIPE, "stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
    process = await asyncio.create_subprocess_exec(*command, **pipes)
    yield Worker(process)
    process.stdin.close()
    await process.wait()


async def select(database, sql: str, key: str):
    """Returns the first value of a query that refers to %(key)s."""
    return (await (await database.execute(sql, {"key": key})).fetchone())[0]
