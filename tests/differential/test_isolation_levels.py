"""These regression files have their usual output above READ COMMITTED, where direct access has separate code."""

import re
from collections.abc import Callable

import pytest
from harness.expected_output import fail_with_difference, run_file
from harness.shell import ROOT, Shell

# The files that guarantees.md names for those levels.
ROWS = [row for row in (ROOT / "tests/guarantees.md").read_text().splitlines() if "| Above READ COMMITTED" in row]
GUARANTEES = sorted({file for row in ROWS for file in re.findall(r"`regress/sql/(\S+)\.sql`", row)})
assert GUARANTEES, "guarantees.md names no regression file above READ COMMITTED"
# Direct access has the same steps at both levels, so these run only at SERIALIZABLE.
OTHERS = """account/big_amounts account/credit_delivery_redelivery_mismatch account/debit_first_call_and_retry
    account/debit_batch account/debit_batch_equals_its_items request/run_batch request/run_batch_effects
    account/find_and_abandon_credits account/nested_in_a_transaction account/row_security_on_account
    account/unknown_account_without_foreign_key_check maintenance/monitoring/counters
    maintenance/retention/late_transactions maintenance/tables/additions_are_honoured
    maintenance/tables/triggers_fire_once message/accept_messages message/consume_batch
    request/find_and_abandon_requests request/reserve_and_finish transaction/records_are_dated_at_the_call""".split()
CASES = [f"{file}/repeatable_read" for file in GUARANTEES] + [f"{file}/serializable" for file in GUARANTEES + OTHERS]


@pytest.mark.differential
@pytest.mark.quick
@pytest.mark.parametrize("name", CASES)
def test_isolation_level(sh: Shell, start_server: Callable[..., None], name: str) -> None:
    file, _, level = name.rpartition("/")
    start_server(f"default_transaction_isolation = '{level.replace('_', ' ')}'", shared=True, template=True)
    result = run_file(sh, "regress", file)
    if not result.has_passed:
        fail_with_difference(sh, result)
