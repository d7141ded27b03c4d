"""A wait_timeout limits the wait for an attempt's row, also on the SQL edition's fast path."""

import pytest

pytestmark = pytest.mark.hosted

KEY, TOKEN = "'s', 'a:v1', 'k'", "md5('t')::uuid"
TIMEOUTS = {
    "setting": "SET idempotency.wait_timeout = '10ms'",
    "contract": """SELECT FROM configure_operation('a:v1', '{"wait_timeout": "10 ms"}')""",
}


@pytest.mark.parametrize("timeout", TIMEOUTS)
def test_completing_a_locked_attempt(tenant, edition, timeout):
    assert tenant("-c", f"SELECT FROM begin_attempt({KEY}, '1', '1 hour', {TOKEN})") == ""
    assert tenant("-c", "BEGIN; SELECT FROM idempotency_record FOR UPDATE; PREPARE TRANSACTION 'holder'") == ""
    # An unlimited wait ends with 57014 instead.
    limits = "-c", "SET statement_timeout = '60s'", "-c", TIMEOUTS[timeout]
    complete = *limits, "-c", f"SELECT state FROM complete_attempt({KEY}, {TOKEN}, '2')"
    assert tenant(*complete) == "55P03"
    assert tenant("-c", "ROLLBACK PREPARED 'holder'", *complete) == "completed"
