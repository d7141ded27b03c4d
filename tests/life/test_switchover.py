"""After the steps of docs/replication.md, the application's role can replay its keys on a logical subscriber."""

import re

import pytest
from docs.procedures import prose, query
from harness.editions import EXTENSION, SQL_EDITION, install_edition

pytestmark = pytest.mark.life

GRANT = "SELECT idempotency.grant_idempotency('app', 'use', '{*}')"
CALL = "SELECT replayed FROM idempotency.run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 7')"
IS_COPIED = "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"
TABLES = """SELECT oid::regclass, EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)
              FROM pg_class AS c WHERE relnamespace = 'idempotency'::regnamespace AND relkind = 'r' """


@pytest.fixture
def start(sh, start_server):
    """A function that starts a server with an edition, and returns its connection string."""

    def start(edition):
        start_server("wal_level = logical", "wal_retrieve_retry_interval = 100ms")
        query(sh, "CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; ALTER DATABASE postgres OWNER TO owner")
        install_edition(sh, edition, PGUSER="owner")
        return f"host={sh.env['PGHOST']} user=postgres"

    return start


def publish_a_key(sh, tables):
    query(sh, GRANT, PGUSER="owner")
    assert query(sh, CALL, PGUSER="app") == "f"
    query(sh, f"CREATE PUBLICATION keys FOR {tables}")


def subscribe_and_switch_over(sh, publisher):
    query(sh, f"CREATE SUBSCRIPTION keys CONNECTION '{publisher}' PUBLICATION keys")
    sh.run('. tests/harness/assertions.sh; wait_for t sql -c "$1"', IS_COPIED)
    for statement in re.findall(r"`(SELECT [^`]+)`", prose("replication")):
        query(sh, statement, PGUSER="owner")


def test_switchover_to_a_subscriber(sh, start):
    publisher = start(EXTENSION)
    publish_a_key(sh, "ALL TABLES")
    start(EXTENSION)
    subscribe_and_switch_over(sh, publisher)
    assert query(sh, CALL, PGUSER="app") == "t"


def test_switchover_of_the_sql_edition(sh, start):
    assert "The SQL edition's grants are not replicated, so repeat each `grant_idempotency`" in prose("replication")
    publisher = start(SQL_EDITION)
    publish_a_key(sh, "ALL TABLES")
    start(SQL_EDITION)
    subscribe_and_switch_over(sh, publisher)
    assert "permission denied" in sh.run('sql -U app -c "$1" || true', CALL)
    query(sh, GRANT, PGUSER="owner")
    assert query(sh, CALL, PGUSER="app") == "t"


def test_switchover_without_the_tables_that_lack_a_key(sh, start):
    [sentence] = re.findall(r"requires primary keys, exclude (.*?), which", prose("replication"))
    excluded = {f"idempotency.{name}" for name in re.findall(r"`(\w+)`", sentence)}
    publisher = start(EXTENSION)
    has_key = dict(row.split("|") for row in query(sh, TABLES).splitlines())
    assert {table for table in has_key if has_key[table] == "f"} == excluded

    publish_a_key(sh, "TABLE " + ", ".join(set(has_key) - excluded))
    start(EXTENSION)
    subscribe_and_switch_over(sh, publisher)
    assert query(sh, CALL, PGUSER="app") == "t"
