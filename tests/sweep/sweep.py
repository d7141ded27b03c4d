"""Applies each fault at each step of one attempt, delivers the job again, and checks the result.

    sweep.py SET_UP COMMAND...     CASES in the environment is a regular expression that selects cases

Prints one line for each case, and fails if one breaks a rule. The database needs schema.sql. COMMAND starts a program
of `workers`.
"""

import asyncio
import os
import re
import sys
import tempfile
import uuid
from collections import Counter
from contextlib import suppress

import psycopg
from cases import OUTAGES, Case, undisturbed, with_faults
from protocol import KEY, PATIENCE, RECORD, WAITING, Worker, select, start_worker
from proxy import Proxy, Session, query

LANES = 4
LATE_RECORD = "record ran for an attempt that was already finished"


class Trial:
    """The deliveries of one job."""

    def __init__(self, case: Case, worker: Worker, database: psycopg.AsyncConnection) -> None:
        self.case, self.worker, self.database = case, worker, database
        self.key, self.proxy = uuid.uuid4().hex, Proxy()
        self.steps: list[str] = []
        self.log: list[str] = []
        self.provider_calls, self.has_verdict, self.has_fault = 0, False, False

    async def run(self) -> None:
        case, server = self.case, os.environ["PGHOST"]
        if case.job == "runs-again":
            await self.deliver(server, "does-nothing")
        if case.fault == "outage at":
            self.proxy.mode, self.has_fault = case.aftermath, True
        with tempfile.TemporaryDirectory() as folder:
            async with await self.proxy.listen(folder):
                self.result, *self.remarks = await self.deliver(folder, case.job, is_watched=True)
                self.proxy.cut()
        self.first_state = await self.find_state()
        await self.expire_lease()
        await self.deliver(server, "returns" if case.job == "does-nothing" else case.job)
        self.state = await self.find_state()
        self.payments = await self.select("SELECT count(*) FROM payment WHERE key = %(key)s")
        self.records = await self.select("SELECT count(*) FROM record_run WHERE key = %(key)s")

    def broken_rules(self, base: "Trial") -> list[str]:
        """`base` is the same job without a fault."""
        case, is_finished = self.case, self.state in ("completed", "refused")
        has_succeeded = self.result in ("completed", "refused")
        # A route cannot tell whether a statement on a closed connection has arrived, and waits in the background.
        may_have_claimed = "begin_attempt" in case.steps or (case.is_route and case.steps)
        needs_verdict = case.aftermath == "verdict" and case.steps[-1] == "provider"
        rules = {
            "the fault is applied": self.has_fault or not case.fault,
            "the provider acts at most once": self.provider_calls <= 1,
            "a finished attempt has called the provider": self.provider_calls or not is_finished,
            "the row exists exactly when the attempt is completed": (
                self.payments == (case.job == "records" and self.state == "completed")
            ),
            "record commits at most once": self.records <= 1,
            "record does not run again after a conflict": case.fault != "conflict at" or self.steps.count("record") < 2,
            "a verdict during the call is recorded": self.has_verdict or not needs_verdict,
            "a late record is not rolled back": self.records or not (needs_verdict and case.job == "records"),
            "a late record warns once": self.logged(LATE_RECORD) == (self.has_verdict and self.has_recorded),
            "the first delivery is no replay": self.remarks != ["replayed"] or self.has_verdict,
            "a returned outcome is stored": self.result == self.first_state or not has_succeeded,
            "the attempt is finished": is_finished or (self.state == "unknown" and case.exception),
            "the caller gets the outcome": self.result == base.result or "provider" not in case.steps or case.exception,
            "only a sent claim waits, with one log line": self.logged(WAITING) <= bool(may_have_claimed),
        }
        return [rule for rule, holds in rules.items() if not holds]

    @property
    def has_recorded(self) -> bool:
        """Rust's `attempt` always has a `record`, which writes nothing unless the job is "records"."""
        if self.case.job == "records":
            return bool(self.records)
        return "record" in self.steps and self.result == "completed"

    def logged(self, text: str) -> int:
        return sum(text in line and self.key in line for line in self.log)

    async def deliver(self, host: str, job: str, *, is_watched: bool = False) -> list[str]:
        order = {"set_up": self.case.worker, "host": host, "key": self.key, "job": job}
        order["record"] = [RECORD.format(self.key)]
        # The long lease needs no renewal. The short one ends a wait that cannot succeed.
        order["lease"] = 1 if self.case.keeps_read_only_sessions and is_watched else 3600
        order["pool_timeout"] = 0.1 if self.case.stays_down and is_watched else PATIENCE
        order["connections"] = 2 if is_watched and self.proxy.mode == "up" else 0

        async def on_step(step: str) -> None:
            self.provider_calls += step == "provider" and job != "does-nothing"
            if is_watched:
                self.proxy.on_round_trip = self.step
                await self.step(step)

        result = await self.worker.deliver(order, on_step, self.on_log)
        self.proxy.on_round_trip = None
        return result

    def on_log(self, line: str) -> None:
        self.log.append(line)
        if WAITING in line:
            self.end_outage_soon()

    async def step(self, name: str, session: Session | None = None, data: bytes = b"") -> bytes:
        case = self.case
        self.steps.append(name)
        if case.steps[-1:] != (name,) or self.steps.count(name) != case.steps.count(name):
            return data
        self.has_fault = True
        if case.fault == "conflict at":
            if name == "commit":  # A COMMIT that fails has ended its transaction.
                await session.roll_back()
            return query("DO $$ BEGIN RAISE serialization_failure; END $$")
        if case.fault != "stall at" and session:
            await session.end_after(data if case.fault == "cut after" else b"")
        with suppress(psycopg.errors.LockNotAvailable):  # The worker has already written its row or its outcome.
            if case.fault == "stall at" or case.aftermath == "verdict":
                await self.expire_lease()
            if case.aftermath == "verdict" and await self.find_state() == "expired":
                await self.record_verdict()
        if case.fault == "stall at":
            return data
        if case.aftermath in OUTAGES:
            self.proxy.mode = case.aftermath.removesuffix(", kept")
            if self.logged(WAITING):  # On a busy machine, a slow statement can cause that line before the fault.
                self.end_outage_soon()
        self.proxy.cut()
        await asyncio.sleep(0)  # The event loop closes the sockets.
        if session:
            raise ConnectionResetError
        return data

    def end_outage_soon(self) -> None:
        """The delay lets another try fail. No result depends on it."""
        asyncio.get_running_loop().call_later(0.15, self.end_outage)

    def end_outage(self) -> None:
        self.proxy.mode = "up"
        if self.case.aftermath == "read-only":
            self.proxy.cut(only_read_only=True)

    async def expire_lease(self) -> None:
        update = "UPDATE idempotency.idempotency_record SET lease_until = now() WHERE lease_until > now()"
        await self.database.execute(f"{update} AND (scope, operation, request_key) = ({KEY})", {"key": self.key})

    async def record_verdict(self) -> None:
        async with self.database.transaction():
            await self.select(f"SELECT idempotency.reconcile_attempt({KEY}, 'completed', 'found', '7')")
            if self.case.job == "records":
                await self.select("INSERT INTO payment VALUES (%(key)s) RETURNING key")
        self.has_verdict = True

    async def find_state(self) -> str | None:
        return await self.select(f"SELECT (SELECT state FROM idempotency.find_attempt({KEY}))")

    async def select(self, sql: str):
        return await select(self.database, sql, self.key)


async def lane(queue: asyncio.Queue[tuple[Case, Trial | None] | None], totals: Counter[str]) -> None:
    """Runs cases on one worker. An undisturbed case reveals the steps of its job, and adds the cases for them."""
    connecting = psycopg.AsyncConnection.connect(autocommit=True, options="-c lock_timeout=500")
    async with await connecting as database, start_worker(sys.argv[2:]) as worker:
        while entry := await queue.get():
            case, base = entry
            try:
                await asyncio.wait_for((trial := Trial(case, worker, database)).run(), PATIENCE)
            except Exception as error:
                error.add_note("\n".join([f"{case}, after {trial.steps}", *trial.log]))
                raise
            broken = trial.broken_rules(base or trial)
            totals["FAILED" if broken else case.exception if trial.state == "unknown" else "finished"] += 1
            print(f"{case} | {trial.result}, then {trial.state} | {f'BROKEN: {broken}' if broken else 'ok'}")
            if broken:
                print("", trial.steps, *trial.log[-5:], sep="\n    ")
            for each in () if base else with_faults(case, tuple(trial.steps)):
                if re.search(os.environ.get("CASES", ""), str(each)):
                    queue.put_nowait((each, trial))
            queue.task_done()


async def main() -> None:
    queue, totals = asyncio.Queue(), Counter()
    for case in undisturbed(sys.argv[1]):
        queue.put_nowait((case, None))
    async with asyncio.TaskGroup() as lanes:
        for _ in range(LANES):
            lanes.create_task(lane(queue, totals))
        await queue.join()
        for _ in range(LANES):
            queue.put_nowait(None)
    print(f"{totals.total()} cases: {dict(totals)}")
    sys.exit("FAILED" in totals)


asyncio.run(main())
