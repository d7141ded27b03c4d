"""Direct access, the SQL path and the SQL edition have the same results, waits and rows in random schedules.

A seed always gives the same schedule and results. SEED is the first seed, by default 0.
"""

import os

import pytest
from harness.selection import LONG

# The number of schedules for each workload of workloads.py, at each level.
SCHEDULES = {
    "debit_once": 40,
    "consume_once": 30,
    "accept_message": 15,
    "accept_messages": 45,
    "positions": 30,
    "requests": 30,
    "attempts": 60,
    "debits_and_plain_sql": 50,
    "locked_table": 40,
    "deleted_account": 40,
    "mixed": 40,
}
LEVELS = ["read_committed", "repeatable_read", "serializable"]


@pytest.mark.differential
@pytest.mark.parametrize("name", [f"{workload}/{level}" for workload in SCHEDULES for level in LEVELS])
def test_differential(sh, start_server, name):
    workload, level = name.split("/")
    # Autovacuum's locks would look like waits, and its statistics would change plans.
    start_server("autovacuum = off", shared=True, template=True)
    sh.once("psycopg", "setup_psycopg")
    # Hand-written SQL reads other rows, so it has other dependencies at SERIALIZABLE.
    has_plain = workload.startswith("debit") and level != "serializable"
    implementations = ["direct", "sql_edition"] + ["plain"] * has_plain
    schedules = SCHEDULES[workload] * (10 if LONG else 1)
    arguments = workload, level.replace("_", " "), os.environ.get("SEED") or 0, schedules, *implementations
    sh.run(". tests/differential/compare.sh", *arguments)
