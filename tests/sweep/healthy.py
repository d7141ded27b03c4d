"""Runs jobs without any fault in each set-up of a package, and checks that they end without a wait or a warning.

    healthy.py PACKAGE COMMAND...     CASES in the environment is a regular expression that selects set-ups

Run it under topology.sh. COMMAND starts a program of `workers`. Prints one line for each set-up.
"""

import asyncio
import os
import re
import sys
import time
import uuid
from collections.abc import Iterator

import psycopg
from protocol import KEY, PATIENCE, RECORD, WAITING, Worker, select, start_worker
from set_ups import SET_UPS, WITHOUT_ISOLATION, WITHOUT_RENEWALS

LANES = 2
# The TypeScript and Rust packages also log a wait if a statement takes this long, as it can on a busy machine.
SLOW_STATEMENT = 2


class Job:
    """The deliveries of one key."""

    def __init__(self, set_up: str, worker: Worker, database: psycopg.AsyncConnection) -> None:
        self.set_up, self.worker, self.database, self.key = set_up, worker, database, uuid.uuid4().hex
        self.provider_calls, self.log, self.awaits_renewal, self.last_step = 0, [], False, time.monotonic()

    async def deliver(self, job: str, *before_record: str) -> str:
        order = {"set_up": self.set_up, "host": os.environ["PGHOST"], "key": self.key, "job": job}
        order |= {"record": [*before_record, RECORD.format(self.key)], "lease": 1.5 if self.awaits_renewal else 60}
        order |= {"pool_timeout": PATIENCE, "connections": 0}
        return " ".join(await self.worker.deliver(order, self.on_step, self.on_log))

    async def on_step(self, step: str) -> None:
        self.provider_calls += step == "provider"
        if step == "provider" and self.awaits_renewal:
            await self.await_renewal()
        self.last_step = time.monotonic()

    async def await_renewal(self) -> None:
        first, deadline = await self.find("lease_until"), time.monotonic() + PATIENCE / 2
        while await self.find("lease_until") == first and not self.log:
            await asyncio.sleep(0.05)
            if time.monotonic() > deadline:
                self.log.append("the lease was not renewed")

    def on_log(self, line: str) -> None:
        if WAITING not in line or time.monotonic() - self.last_step < SLOW_STATEMENT:
            self.log.append(line)

    async def find(self, column: str):
        return await select(self.database, f"SELECT (SELECT {column} FROM idempotency.find_attempt({KEY}))", self.key)

    async def expect(self, results: list[str], expected: list[str], *rows: str, provider_calls: int = 1) -> None:
        """`rows` are the isolation level of each row that `record` must have written."""
        query = "SELECT ARRAY(SELECT isolation FROM record_run WHERE key = %(key)s)"
        actual = results, self.provider_calls, await select(self.database, query, self.key), self.log
        assert actual == (expected, provider_calls, list(rows), []), actual


async def without_record(job: Job) -> None:
    job.awaits_renewal = job.set_up not in WITHOUT_RENEWALS
    await job.expect([await job.deliver("returns") for _ in range(2)], ["completed", "completed replayed"])


async def with_record(job: Job) -> None:
    results = [await job.deliver("records") for _ in range(2)]
    await job.expect(results, ["completed", "completed replayed"], "read committed")


async def at_level(level: str, job: Job) -> None:
    await job.expect([await job.deliver("records", f"SET TRANSACTION ISOLATION LEVEL {level}")], ["completed"], level)


async def repeatable_read_in_record(job: Job) -> None:
    await at_level("repeatable read", job)


async def serializable_in_record(job: Job) -> None:
    async with serializable:  # Concurrent lanes could cause a serialization failure.
        await at_level("serializable", job)


async def refusal_after_release(job: Job) -> None:
    """The second run reads the key's history."""
    results = [(await job.deliver("does-nothing"))[:12], await job.deliver("refuses")]
    await job.expect(results, ["NotPerformed", "refused"], provider_calls=2)


async def attempt_route(job: Job) -> None:
    job.awaits_renewal = True
    await job.expect([await job.deliver("returns") for _ in range(2)], ["200", "200"])


async def refusing_route(job: Job) -> None:
    """If the second run took the first for unsettled, the client would get 409."""
    results = [await job.deliver(each) for each in ("does-nothing", "refuses", "refuses")]
    await job.expect(results, ["200", "422", "422"], provider_calls=2)


async def transaction_route(job: Job) -> None:
    await job.expect([await job.deliver("records") for _ in range(2)], ["200", "200"], "read committed")


def checks_of(set_up: str) -> list:
    if set_up.endswith("transaction-route"):
        return [transaction_route]
    if set_up.endswith("route"):
        return [attempt_route, refusing_route]
    at_levels = [] if set_up in WITHOUT_ISOLATION else [repeatable_read_in_record, serializable_in_record]
    return [without_record, with_record, refusal_after_release, *at_levels]


async def passes(set_up: str, worker: Worker, database: psycopg.AsyncConnection) -> bool:
    for check in checks_of(set_up):
        try:
            await asyncio.wait_for(check(job := Job(set_up, worker, database)), PATIENCE)
        except AssertionError as error:
            print(f"{set_up} | BROKEN: {check.__name__}: {error}", flush=True)
            return False
        except Exception as error:
            error.add_note("\n".join([f"{set_up}, {check.__name__}", *job.log]))
            raise
    print(f"{set_up} | ok", flush=True)
    return True


async def lane(set_ups: Iterator[str]) -> int:
    """Runs set-ups on one worker, and returns how many are broken."""
    server = {"host": os.environ["SERVER_HOST"], "port": os.environ["SERVER_PORT"], "user": "postgres"}
    connecting = psycopg.AsyncConnection.connect(**server, autocommit=True)
    async with await connecting as database, start_worker(sys.argv[2:]) as worker:
        return [await passes(set_up, worker, database) for set_up in set_ups].count(False)


async def main() -> None:
    chosen = [name for name in SET_UPS[sys.argv[1]] if re.search(os.environ.get("CASES", ""), name)]
    remaining = iter(chosen)
    broken = sum(await asyncio.gather(*(lane(remaining) for _ in range(LANES))))
    print(f"{len(chosen)} set-ups, {broken} broken")
    sys.exit(broken > 0)


serializable = asyncio.Lock()
asyncio.run(main())
