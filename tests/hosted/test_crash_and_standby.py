"""The guarantees that tests/life shows for the extension, on the SQL edition."""

import pytest

pytestmark = [pytest.mark.hosted, pytest.mark.quick]

SET_UP = """sql -c 'CREATE SCHEMA idempotency' -c 'CREATE TABLE public.orders (item text)' \
                -c 'SET search_path = idempotency' -f sql/hosted/idempotency.sql"""
RESTART = '. tests/hosted/lib/restarts.sh "$@"'
# The SQL edition compresses a body of this size.
LARGE_RESPONSE_BYTES = 4000


def order(key):
    return f"""SELECT replayed, response FROM idempotency.run_sql_once('s', 'order:v1', '{key}', '{{}}',
               $$INSERT INTO public.orders VALUES ('{key}') RETURNING item$$)"""


def query(sh, statement):
    return sh.run('sql -v VERBOSITY=sqlstate -c "$1" 2>&1 || true', statement).strip()


def check_crash_keeps_only_the_committed_call(sh):
    assert 'f|"interrupted"' in sh.run(RESTART, "crash_during_call", order("interrupted"))
    assert query(sh, "TABLE orders") == "committed"
    assert query(sh, order("committed")) == 't|"committed"'
    assert query(sh, order("interrupted")) == 'f|"interrupted"'
    assert query(sh, "SELECT count(*) FROM orders") == "2"


def check_standby_only_replays(sh):
    sh.run(RESTART, "restart_as_standby")
    assert query(sh, "SELECT pg_is_in_recovery()") == "t"
    assert query(sh, order("committed")) == 't|"committed"'
    assert query(sh, order("new")) == "ERROR:  25006"


def test_crash_and_standby(sh, start_server):
    start_server()
    sh.run(SET_UP)
    assert query(sh, order("committed")) == 'f|"committed"'
    check_crash_keeps_only_the_committed_call(sh)
    check_standby_only_replays(sh)


def test_attempt_without_history_survives_a_crash(sh, start_server):
    start_server("autovacuum = off", "bgwriter_lru_maxpages = 0", tolerated="(?i)WAL writer.* signal 9")
    sh.run(SET_UP)
    contract = """idempotency.configure_operation('mail:v1', '{"retention": "1 day", "reconcile": false}')"""
    sh.run('sql -c "SELECT $1"', contract)
    stored = """SELECT string_agg(state, ' ' ORDER BY request_key), (SELECT count(*) FROM orders),
                       (SELECT count(*) FROM idempotency.idempotency_attempt_history)
                  FROM idempotency.idempotency_record"""
    token, keys = "md5('t')::uuid", "unnest('{a,b}'::text[])"
    large_response = f"to_jsonb(repeat('x', {LARGE_RESPONSE_BYTES}))"
    for call, states in [
        (f"begin_attempt('s', 'mail:v1', k, '1', token => {token}) FROM {keys} AS k", "pending pending"),
        (f"complete_attempt('s', 'mail:v1', 'a', {token}, '2')", "completed pending"),
        # A refusal takes the general path.
        (f"refuse_attempt('s', 'mail:v1', 'b', {token}, {large_response})", "completed refused"),
    ]:
        assert "ERROR" not in sh.run(RESTART, "crash_after_call", f"SELECT idempotency.{call}")
        assert sh.run('sql -c "$1"', stored).strip() == f"{states}|0|0"
