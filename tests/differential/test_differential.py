"""Direct access, the SQL path and the SQL edition have the same results, waits and rows in random schedules.

A seed always gives the same schedule and results. SEED is the first seed, by default 0.
"""

import os

import pytest
from harness.selection import LONG

# The number of schedules for each workload of workloads.py, at each level, with LONG=1. Other runs divide it.
SCHEDULES = {
    "debit_once": 400,
    "debit_batch": 400,
    "run_batch": 300,
    "consume_once": 300,
    "accept_message": 150,
    "accept_messages": 450,
    "positions": 300,
    "requests": 300,
    "attempts": 600,
    "debits_and_plain_sql": 500,
    "locked_table": 400,
    "deleted_account": 400,
    "mixed": 400,
}
DIVISORS = {"read_committed": 20, "repeatable_read": 40, "serializable": 40}
# Without LONG=1, only these run above READ COMMITTED.
ON_EVERY_LEVEL = "debit_once", "debit_batch", "attempts", "mixed"


def runs():
    for workload in SCHEDULES:
        for level in DIVISORS:
            is_usual = level == "read_committed" or workload in ON_EVERY_LEVEL
            yield pytest.param(f"{workload}/{level}", marks=[] if is_usual else [pytest.mark.exhaustive])


@pytest.mark.differential
@pytest.mark.parametrize("name", list(runs()))
def test_differential(sh, start_server, name):
    workload, level = name.split("/")
    # Autovacuum's locks would look like waits, and its statistics would change plans.
    start_server("autovacuum = off", shared=True, template=True)
    sh.once("psycopg", "setup_psycopg")
    # Hand-written SQL reads other rows, so it has other dependencies at SERIALIZABLE.
    has_plain = workload in ("debit_once", "debits_and_plain_sql") and level != "serializable"
    implementations = ["direct", "sql_edition"] + ["plain"] * has_plain
    schedules = SCHEDULES[workload] // (1 if LONG else DIVISORS[level])
    arguments = workload, level.replace("_", " "), os.environ.get("SEED") or 0, schedules, *implementations
    sh.run(". tests/differential/compare.sh", *arguments)
