"""Direct access, the SQL path and the SQL edition have the same results, waits and rows in random schedules.

A seed always gives the same schedule and results. SEED is the first seed, by default 0.
"""

import os

import pytest
from harness.selection import LONG

# schedules.py defines the workloads.
DEBITS = ["debit_once", "debits_and_plain_sql"]
MESSAGES = ["accept_message", "accept_messages"]
WORKLOADS = [*DEBITS, *MESSAGES, "consume_once", "run_once", "mixed"]
TIMEOUTS = {"no_timeout": "", "long_timeout": "1 hour", "zero_timeout": "0"}
# With a timeout of 0, the SQL edition waits for a millisecond. That looks like a wait for an account, so only the
# workloads without accounts have this timeout.
NAMES = [f"{it}/{timeout}" for it in WORKLOADS for timeout in TIMEOUTS if timeout != "zero_timeout" or it in MESSAGES]


@pytest.mark.differential
@pytest.mark.parametrize("name", NAMES)
def test_differential(sh, start_server, name):
    workload, timeout = name.split("/")
    start_server(shared=True, template=True)
    sh.once("psycopg", "setup_psycopg")
    code = """cd tests/differential
              for name in direct sql_path; do sql -c "CREATE DATABASE $name TEMPLATE extension"; done
              for name in sql_edition plain; do sql -c "CREATE DATABASE $name"; done
              sql -c 'ALTER DATABASE sql_path SET idempotency.table_access = spi'
              sql -d sql_edition -f "$ROOT/sql/hosted/idempotency.sql"
              sql -d plain -f plain.sql
              for name in direct sql_path sql_edition; do sql -d $name -v timeout="$2" -f contracts.sql; done
              PYTHONPATH=$TOOLS/psycopg python3 -B compare.py "$@" """
    implementations = ["direct", "sql_edition"] + ["plain"] * (workload in DEBITS)
    sh.run(code, workload, TIMEOUTS[timeout], os.environ.get("SEED") or 0, 1500 if LONG else 150, *implementations)
