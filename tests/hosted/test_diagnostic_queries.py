"""Each diagnostic query of the manual finds its problem when the role that the manual names runs it.

The server hides rows and columns from unprivileged roles without an error, so a test as a superuser proves nothing.
tests/docs/test_alerts.py covers the alerts, and test_pages_as_owner.py the search for stored credentials.
"""

import re
import subprocess
from contextlib import ExitStack

import pytest
from docs.procedures import prose, query, steps

pytestmark = pytest.mark.hosted

[ROLES] = steps("production", "Grant access")
[HANG_QUERY] = steps("troubleshooting", "A request hangs")
DEBIT = "SELECT idempotency.debit_once(1, 'k', 1)"
UNKNOWN_ATTEMPT = """
    SELECT token FROM begin_attempt('ada', 'http:v1', 'order-1', '{"method": "POST", "path": "/notes"}') \\gset
    SELECT FROM fail_attempt('ada', 'http:v1', 'order-1', :'token')"""


@pytest.fixture(autouse=True)
def roles(sh, edition):
    """The roles webapp and jobs of docs/production.md, and the role reader, which has `read` access."""
    as_administrator, as_owner = ROLES.split("\n\n")
    query(sh, f"{as_administrator}\nCREATE ROLE reader LOGIN", PGUSER="postgres")
    query(sh, f"{as_owner}\nSELECT grant_idempotency('reader', 'read', '{{*}}'); INSERT INTO account VALUES (1, 10)")


@pytest.fixture
def start_session(sh, tenant):
    """A function that runs statements in a session that stays open. Once they end or wait, it returns the pid."""

    def start(role, statements, until):
        environment = sh.env | {"PGUSER": role, "PGAPPNAME": f"session of {role}"}
        psql = subprocess.Popen([sh.env["PSQL"], "-XAtq"], env=environment, stdin=-1, stdout=-1, text=True)
        stack.enter_context(psql)
        stack.callback(psql.kill)
        print(f"SELECT pg_backend_pid(); {statements};", file=psql.stdin, flush=True)
        pid = psql.stdout.readline().strip()
        has_arrived = f"SELECT {until} FROM pg_stat_activity WHERE pid = {pid}"
        sh.run('. tests/harness/assertions.sh; wait_for t sql -U postgres -c "$1"', has_arrived)
        return pid

    with ExitStack() as stack:
        yield start


def hold(start_session, role, statement):
    statements = f"BEGIN; {statement}; SELECT 'holding'"
    return start_session(role, statements, until="state = 'idle in transaction' AND query ~ 'holding'")


def wait(start_session, role, statement):
    return start_session(role, statement, until="wait_event_type = 'Lock'")


def rows(sh, statement, role):
    """Returns the result as one dictionary for each row."""
    header, *lines = query(sh, f"\\pset tuples_only off\n\\pset footer off\n{statement}", PGUSER=role).splitlines()
    return [dict(zip(header.split("|"), line.split("|"), strict=True)) for line in lines]


def test_hang_query_names_the_holder(sh, start_session):
    holder = hold(start_session, "webapp", DEBIT)
    retry = wait(start_session, "webapp", DEBIT)
    [row] = rows(sh, HANG_QUERY, "jobs")
    assert row["pid"] == retry
    assert row["held_by"] == holder
    assert row["application_name"] == "session of webapp"


def test_hang_query_shows_states_to_a_reader_of_statistics(sh, start_session):
    [group] = re.findall(r"Unless you are a member of `(\w+)`, the times and states", prose("troubleshooting"))
    query(sh, f"GRANT {group} TO jobs", PGUSER="postgres")
    hold(start_session, "webapp", DEBIT)
    wait(start_session, "webapp", DEBIT)
    [row] = rows(sh, HANG_QUERY, "jobs")
    assert row["state"] == "idle in transaction"


def test_ending_the_holder_lets_the_retry_debit(sh, start_session):
    [group] = re.findall(r"as a member of `(\w+)`, end it with `pg_terminate_backend`", prose("troubleshooting"))
    query(sh, f"GRANT {group} TO jobs", PGUSER="postgres")
    hold(start_session, "webapp", DEBIT)
    wait(start_session, "webapp", DEBIT)
    [row] = rows(sh, HANG_QUERY, "jobs")
    query(sh, f"SELECT pg_terminate_backend({row['held_by']})", PGUSER="jobs")
    sh.run(". tests/harness/assertions.sh; wait_for 9 sql -c 'SELECT balance FROM account'")


def test_hang_query_reports_a_prepared_transaction(sh, start_session):
    query(sh, f"BEGIN; {DEBIT}; PREPARE TRANSACTION 'holder'", PGUSER="webapp")
    retry = wait(start_session, "webapp", DEBIT)
    [row] = rows(sh, HANG_QUERY, "jobs")
    assert row["pid"] == retry
    assert row["held_by"] == ""


def test_hang_query_ignores_a_migration_of_another_table(sh, start_session):
    query(sh, "CREATE TABLE public.product (name text); GRANT SELECT ON public.product TO webapp")
    hold(start_session, "tenant", "ALTER TABLE public.product ADD price int")
    wait(start_session, "webapp", "TABLE public.product")
    assert rows(sh, HANG_QUERY, "jobs") == []


@pytest.mark.parametrize("edition", ["extension"], indirect=True)
def test_explanation_names_the_holder(sh, start_session):
    holder = hold(start_session, "webapp", DEBIT)
    assert holder in query(sh, "SELECT idempotency.explain_request('1', 'debit:v1', 'k')", PGUSER="reader")


def test_lookup_finds_a_key(sh):
    query(sh, UNKNOWN_ATTEMPT)
    [row] = rows(sh, *steps("troubleshooting", "Troubleshooting"), "reader")
    assert row["state"] == "unknown"


def test_attention_lists_an_attempt_and_a_prepared_transaction(sh):
    query(sh, UNKNOWN_ATTEMPT)
    query(sh, f"BEGIN; {DEBIT}; PREPARE TRANSACTION 'holder'", PGUSER="webapp")
    for role in "jobs", "reader":
        found = rows(sh, *steps("monitoring", "What needs attention"), role)
        assert {row["kind"] for row in found} == {"unknown", "prepared"}


def test_unknown_attempts_are_counted_by_route(sh):
    query(sh, UNKNOWN_ATTEMPT)
    count = steps("reference-recovery", "Reconcile chosen keys")[0].replace("'20 minutes'", "'0'")
    assert rows(sh, count, "jobs") == [{"method": "POST", "path": "/notes", "count": "1"}]


def test_investigation_shows_the_state_of_a_payments_key(sh):
    query(sh, UNKNOWN_ATTEMPT.replace("http:v1", "charge:v1"))
    payment = "SELECT 'ada' AS customer, 'order-1' AS request_key, 'pi_1' AS intent, 'open' AS state, 7 AS order_id"
    query(sh, f"CREATE TABLE public.payments AS {payment}; GRANT SELECT ON public.payments TO reader")
    [row] = rows(sh, *steps("payments", "Investigate an order"), "reader")
    assert row["key_state"] == "unknown"


def test_bloat_query_lists_an_index(sh):
    query(sh, f"{DEBIT}; ANALYZE request_result")
    found = rows(sh, steps("large-tables", "Rebuild the primary key")[0], "tenant")
    assert [row["index"] for row in found] == ["request_result_pkey"]


def test_lost_message_is_found(sh):
    query(sh, "SELECT accept_message('booking', 'lost')")
    [row] = rows(sh, *steps("messages", "Find lost messages"), "tenant")
    assert row["message_id"] == "lost"
