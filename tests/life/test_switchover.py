"""After the steps of docs/replication.md, the application's role can replay its keys on a logical subscriber."""

import re

import pytest
from docs.procedures import prose, query

pytestmark = pytest.mark.life

INSTALL = "CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency"
CALL = "SELECT replayed FROM idempotency.run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 7')"
IS_COPIED = "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"


def test_switchover_to_a_subscriber(sh, start_server):
    def start():
        start_server("wal_level = logical", "wal_retrieve_retry_interval = 100ms")
        query(sh, "CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; ALTER DATABASE postgres OWNER TO owner")
        query(sh, INSTALL, PGUSER="owner")
        return f"host={sh.env['PGHOST']} user=postgres"

    publisher = start()
    query(sh, "SELECT idempotency.grant_idempotency('app', 'use', '{*}')", PGUSER="owner")
    assert query(sh, CALL, PGUSER="app") == "f"
    query(sh, "CREATE PUBLICATION everything FOR ALL TABLES")

    start()
    query(sh, f"CREATE SUBSCRIPTION everything CONNECTION '{publisher}' PUBLICATION everything")
    sh.run('. tests/harness/assertions.sh; wait_for t sql -c "$1"', IS_COPIED)
    for statement in re.findall(r"`(SELECT [^`]+)`", prose("replication")):
        query(sh, statement, PGUSER="owner")
    assert query(sh, CALL, PGUSER="app") == "t"
