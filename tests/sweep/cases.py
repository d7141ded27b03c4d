"""The cases of the sweep: a fault, the step that it hits, and what follows it."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

# What the job's callback does. "records" also has a `record`, and "runs-again" follows a run that did nothing.
JOBS = "returns", "records", "refuses", "does-nothing", "runs-again"
# After "read-only", the read-only sessions are closed. After "read-only, kept", the client must close them.
OUTAGES = "down", "read-only", "read-only, kept"
# The worker reports these steps. All others are round trips.
WORKER_STEPS = "ready", "provider", "record"


class Case(NamedTuple):
    worker: str
    job: str
    steps: tuple[str, ...] = ()
    """The steps of an undisturbed run, up to the one that the fault hits."""
    fault: str = ""
    aftermath: str = "nothing"

    def __str__(self) -> str:
        step = f"{self.steps[-1]} {self.steps.count(self.steps[-1])}" if self.steps else "start"
        return f"{self.worker} | {self.job} | {self.fault} {step} | {self.aftermath}"

    @property
    def is_route(self) -> bool:
        return self.worker.endswith("route")

    @property
    def loses_record(self) -> bool:
        return "record" in self.steps and self.fault.startswith("cut")

    @property
    def keeps_read_only_sessions(self) -> bool:
        return self.worker in ("drizzle", "postgres.js") and self.aftermath == "read-only, kept"

    @property
    def stays_down(self) -> bool:
        """An outage ends only when the worker waits, which it does not before its claim or after `record`."""
        return self.aftermath == "down" and ("record" in self.steps or "begin_attempt" not in self.steps)

    @property
    def exception(self) -> str | None:
        return next((name for name, applies in EXCEPTIONS.items() if applies(self)), None)


# The only cases that may end unknown. Each name is a row of the table in docs/external-calls.md.
EXCEPTIONS: dict[str, Callable[[Case], bool]] = {
    "An outage or a conflict after `record` has started": lambda case: (
        "record" in case.steps and (case.aftermath in OUTAGES or case.fault == "conflict at")
    ),
    "A connection of Django's pool is lost during `record`": lambda case: (
        case.loses_record and case.worker == "django-pool"
    ),
    "In Rust, the connection is lost after `record` has started": lambda case: (
        case.loses_record and case.worker == "sqlx"
    ),
    "The pool of a TypeScript ORM keeps its read-only sessions": lambda case: case.keeps_read_only_sessions,
}


def undisturbed(worker: str) -> list[Case]:
    cases = [Case(worker, job) for job in JOBS]
    return [case for case in cases if not (case.is_route and case.job == "records")]


def with_faults(base: Case, steps: tuple[str, ...]) -> Iterator[Case]:
    """Yields every fault at each of these steps, except where another job has the same steps."""
    if base.job == "returns":
        yield from (base._replace(fault="outage at", aftermath=outage) for outage in OUTAGES[:2])
    provider = steps.index("provider")
    first = 0 if base.job in ("returns", "runs-again") else provider
    for index in range(first, provider if base.job == "runs-again" else len(steps)):
        step = steps[index]
        # Whether a statement is prepared again depends on the connection that the pool chooses.
        if step.startswith("prepare") and step in steps[:index]:
            continue
        has_response = index >= provider and base.job in ("returns", "records")
        for fault, aftermath in faults(step, may_get_verdict=has_response):
            yield base._replace(steps=steps[: index + 1], fault=fault, aftermath=aftermath)


def faults(step: str, *, may_get_verdict: bool) -> Iterator[tuple[str, str]]:
    verdict = ["verdict"] * may_get_verdict
    # For the server, a lost response differs from a lost request only if it has run a statement.
    runs_statement = step not in WORKER_STEPS and not step.startswith("prepare")
    for cut in ["cut before"] + ["cut after"] * runs_statement:
        yield from ((cut, aftermath) for aftermath in ["nothing", *OUTAGES, *verdict])
    yield from (("stall at", aftermath) for aftermath in ["nothing", *verdict])
    if runs_statement and ("attempt" in step or step in ("with", "commit")):
        yield "conflict at", "nothing"
