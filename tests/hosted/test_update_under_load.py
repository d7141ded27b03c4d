"""No call fails during an update from the previous release, even if it resumes in its old body afterward."""

import pytest
from harness.shell import ROOT

pytestmark = pytest.mark.hosted

PREVIOUS = max(ROOT.glob("tests/upgrade/*/hosted.sql"), key=lambda path: list(map(int, path.parent.name.split("."))))
KEY = "'s', 'a:v1', n::text"
BALANCE = 1_000_000
# The set-up begins this many attempts. Once a client has completed them all, it retries the last completion.
OPEN_ATTEMPTS = 500
PAUSE_SECONDS = 0.01
# This limit only ends a client whose update never commits.
MOST_TRANSACTIONS = 30_000
# Each runs in a separate session, with a new n per transaction, and returns true.
CALLS = [
    "debit_once(1, n::text, 1) = debit_once(1, n::text, 1)",
    "consume_once('s', md5(n::text)::uuid, 2, 1) = n",
    "accept_message('s', n::text)",
    "accept_position('s', 't', n)",
    "(run_sql_once('t', 'a:v1', n::text, '1', 'SELECT 7')).response = '7'",
    f"(reserve_request({KEY}, '1')).state = 'acquired' AND (complete_request({KEY}, '2')).state = 'completed'",
    "(begin_attempt('s', 'b:v1', n::text, '1')).state = 'acquired'",
    f"(complete_attempt('t', 'b:v1', least(n, {OPEN_ATTEMPTS})::text, md5('t')::uuid, '2')).state = 'completed'",
]
SET_UP = f"""
    INSERT INTO account VALUES (1, {BALANCE}), (2, 0);
    CREATE TABLE updated ();
    SELECT FROM generate_series(1, {OPEN_ATTEMPTS}) AS n,
                begin_attempt('t', 'b:v1', n::text, '1', '1 hour', md5('t')::uuid)"""


def client(call):
    """Returns a statement that repeats the call. The last call starts after the update's commit."""
    return f"""DO $$ DECLARE is_last bool; BEGIN
        FOR n IN 1..{MOST_TRANSACTIONS} LOOP
            is_last := EXISTS (TABLE updated);
            ASSERT {call};
            SET application_name = client;
            COMMIT;
            EXIT WHEN is_last;
            PERFORM pg_sleep({PAUSE_SECONDS});
        END LOOP;
    END $$"""


def test_update_under_load(sh, tenant):
    assert tenant("-f", PREVIOUS, "-c", SET_UP) == ""
    assert sh.run('. tests/hosted/lib/update_with_clients.sh "$@"', *map(client, CALLS)) == ""
    debited = "SELECT balance + (SELECT count(*) FROM request_result) FROM account WHERE account_id = 1"
    assert tenant("-c", debited, "-c", "SELECT verify_idempotency()") == str(BALANCE)
