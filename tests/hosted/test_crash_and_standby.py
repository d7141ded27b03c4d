"""The guarantees that tests/life shows for the extension, on the SQL edition."""

import pytest

pytestmark = pytest.mark.hosted

SET_UP = """sql -c 'CREATE SCHEMA idempotency' -c 'CREATE TABLE public.orders (item text)' \
                -c 'SET search_path = idempotency' -f sql/hosted/idempotency.sql"""
CRASH_DURING_CALL = """
    {   echo "BEGIN; $1; CHECKPOINT;"
        echo "\\\\! touch '$OUT/open'"
        for _ in $(seq 2400); do [ -e "$OUT/open" ] || sleep 0.05; done
        cluster_ctl stop -m immediate -w
    } | sql
    cluster_ctl start -w -t 120 --log "$CLUSTER/server.log" """
RESTART_AS_STANDBY = """cluster_ctl stop -w -t 120; as_server_user touch "$CLUSTER/data/standby.signal"
                        cluster_ctl start -w -t 120 --log "$CLUSTER/server.log" """


def order(key):
    return f"""SELECT replayed, response FROM idempotency.run_sql_once('s', 'order:v1', '{key}', '{{}}',
               $$INSERT INTO public.orders VALUES ('{key}') RETURNING item$$)"""


def test_crash_and_standby(sh, start_server):
    def query(statement):
        return sh.run('sql -v VERBOSITY=sqlstate -c "$1" 2>&1 || true', statement).strip()

    start_server()
    sh.run(SET_UP)
    assert query(order("committed")) == 'f|"committed"'

    # The checkpoint writes the open transaction's rows to disk.
    assert 'f|"interrupted"' in sh.run(CRASH_DURING_CALL, order("interrupted"))
    assert query("TABLE orders") == "committed"
    assert query(order("committed")) == 't|"committed"'
    assert query(order("interrupted")) == 'f|"interrupted"'
    assert query("SELECT count(*) FROM orders") == "2"

    sh.run(RESTART_AS_STANDBY)
    assert query("SELECT pg_is_in_recovery()") == "t"
    assert query(order("committed")) == 't|"committed"'
    assert query(order("new")) == "ERROR:  25006"
