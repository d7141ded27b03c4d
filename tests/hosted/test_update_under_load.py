"""No call fails during an update from the previous release, even if it resumes in its old body afterward."""

import pytest
from harness.shell import ROOT

pytestmark = pytest.mark.hosted

PREVIOUS = max(ROOT.glob("tests/upgrade/*/hosted.sql"), key=lambda path: list(map(int, path.parent.name.split("."))))
KEY = "'s', 'a:v1', n::text"
# Each runs in a separate session, with a new n per transaction, and returns true.
CALLS = [
    "debit_once(1, n::text, 1) = debit_once(1, n::text, 1)",
    "consume_once('s', md5(n::text)::uuid, 2, 1) = n",
    "accept_message('s', n::text)",
    "accept_position('s', 't', n)",
    "(run_sql_once('t', 'a:v1', n::text, '1', 'SELECT 7')).response = '7'",
    f"(reserve_request({KEY}, '1')).state = 'acquired' AND (complete_request({KEY}, '2')).state = 'completed'",
    "(begin_attempt('s', 'b:v1', n::text, '1')).state = 'acquired'",
    "(complete_attempt('t', 'b:v1', least(n, 500)::text, md5('t')::uuid, '2')).state = 'completed'",
]
SET_UP = """
    INSERT INTO account VALUES (1, 1000000), (2, 0);
    CREATE TABLE updated ();
    SELECT FROM generate_series(1, 500) AS n, begin_attempt('t', 'b:v1', n::text, '1', '1 hour', md5('t')::uuid)"""
# The last call starts after the update's commit.
CLIENT = """DO $$ DECLARE is_last bool; BEGIN
    FOR n IN 1..30000 LOOP
        is_last := EXISTS (TABLE updated);
        ASSERT {};
        SET application_name = client;
        COMMIT;
        EXIT WHEN is_last;
        PERFORM pg_sleep(0.01);
    END LOOP;
END $$"""
# Not every update alters a table, so the test takes such a lock itself, and commits once every client waits for it.
UPDATE = """
    . tests/harness/assertions.sh
    clients="SELECT count(*) FROM pg_stat_activity WHERE application_name = 'client'" processes=()
    for client in "$@"; do sql -c "$client" & processes+=($!); done
    wait_for $# sql -c "$clients"
    {   echo 'BEGIN;'
        cat sql/hosted/idempotency.sql
        echo 'LOCK operation_contract; INSERT INTO updated DEFAULT VALUES;'
        wait_for $# sql -c "$clients AND wait_event = 'relation'" >&2
        echo 'COMMIT;'
    } | sql
    for process in "${processes[@]}"; do wait "$process"; done"""


def test_update_under_load(sh, tenant):
    assert tenant("-f", PREVIOUS, "-c", SET_UP) == ""
    assert sh.run(UPDATE, *map(CLIENT.format, CALLS)) == ""
    debited = "SELECT balance + (SELECT count(*) FROM request_result) FROM account WHERE account_id = 1"
    assert tenant("-c", debited, "-c", "SELECT verify_idempotency()") == "1000000"
