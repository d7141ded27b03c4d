"""The guarantees that tests/life shows for the extension, on the SQL edition."""

import pytest

pytestmark = [pytest.mark.hosted, pytest.mark.quick]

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


# The WAL writer is suspended while idle, so an asynchronous commit stays unflushed, and the crash loses it.
CRASH_AFTER_CALL = """
    . tests/harness/assertions.sh
    . tests/harness/wal_writer.sh
    writer=$(suspend_wal_writer sql)
    sql -c 'SET synchronous_commit = off' -c "$1" -c "INSERT INTO public.orders VALUES ('lost')" || true
    kill -KILL "$writer"
    cluster_ctl stop -m immediate -w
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


def test_attempt_without_history_survives_a_crash(sh, start_server):
    start_server("autovacuum = off", "bgwriter_lru_maxpages = 0", tolerated="(?i)WAL writer.* signal 9")
    sh.run(SET_UP)
    contract = """idempotency.configure_operation('mail:v1', '{"retention": "1 day", "reconcile": false}')"""
    sh.run('sql -c "SELECT $1"', contract)
    stored = """SELECT string_agg(state, ' ' ORDER BY request_key), (SELECT count(*) FROM orders),
                       (SELECT count(*) FROM idempotency.idempotency_attempt_history)
                  FROM idempotency.idempotency_record"""
    token, keys = "md5('t')::uuid", "unnest('{a,b}'::text[])"
    for call, states in [
        (f"begin_attempt('s', 'mail:v1', k, '1', token => {token}) FROM {keys} AS k", "pending pending"),
        (f"complete_attempt('s', 'mail:v1', 'a', {token}, '2')", "completed pending"),
        # A large response takes the general path.
        (f"refuse_attempt('s', 'mail:v1', 'b', {token}, to_jsonb(repeat('x', 4000)))", "completed refused"),
    ]:
        assert "ERROR" not in sh.run(CRASH_AFTER_CALL, f"SELECT idempotency.{call}")
        assert sh.run('sql -c "$1"', stored).strip() == f"{states}|0|0"
