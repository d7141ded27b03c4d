"""Only a wait for the key ends with "in progress", whatever the text of the caller's statement."""

import pytest

pytestmark = pytest.mark.hosted

# In the error context, this statement resembles the server's line about a row of the table.
CALL = """DO $$ BEGIN PERFORM debit_once(1, 'k', 1) AS request_result, 1, 2; END $$"""
SET_UP = """INSERT INTO account VALUES (1, 100); SELECT configure_operation('debit:v1', '{"wait_timeout": "1 ms"}')"""
# The lock is held until the call has ended, or has outlasted its wait_timeout.
DURING_LOCK = """
    . tests/harness/assertions.sh
    has_waited() {
        if [ -e "$OUT/ended" ]; then echo t; return; fi
        sql -c "SELECT bool_or(waitstart < now() - interval '100 ms') FROM pg_locks"
    }
    { echo "BEGIN; $1; SET application_name = holder;"; wait_for t has_waited >&2; } | sql &
    wait_for 1 sql -c "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'holder'"
    sql -c "$2" -c 'SELECT balance FROM account' || true
    touch "$OUT/ended"; wait"""


@pytest.mark.parametrize("lock", ["SELECT FROM account FOR UPDATE", "LOCK request_result IN SHARE MODE"])
def test_other_waits(sh, tenant, lock):
    assert tenant("-f", "sql/hosted/idempotency.sql", "-c", SET_UP) == ""
    assert sh.run(DURING_LOCK, lock, CALL) == "99"
