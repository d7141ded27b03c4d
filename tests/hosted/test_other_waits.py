"""Only a wait for the key ends with "in progress", whatever the text of the caller's statement."""

import pytest

pytestmark = pytest.mark.hosted

# In the error context, this statement resembles the server's line about a row of the table.
CALL = """DO $$ BEGIN PERFORM debit_once(1, 'k', 1) AS request_result, 1, 2; END $$"""
SET_UP = """INSERT INTO account VALUES (1, 100); SELECT configure_operation('debit:v1', '{"wait_timeout": "1 ms"}')"""
LONGER_THAN_WAIT_TIMEOUT = "100 ms"


@pytest.mark.parametrize("lock", ["SELECT FROM account FOR UPDATE", "LOCK request_result IN SHARE MODE"])
def test_other_waits(sh, tenant, lock):
    assert tenant("-f", "sql/hosted/idempotency.sql", "-c", SET_UP) == ""
    assert sh.run('. tests/hosted/lib/call_during_lock.sh "$@"', lock, CALL, LONGER_THAN_WAIT_TIMEOUT) == "99"
