"""A session that ends in the middle of a statement releases its locks, and does not crash the server."""

import re
from pathlib import Path

import pytest

pytestmark = [pytest.mark.life, pytest.mark.oldest_version]

# The timer runs during the key's INSERT. It ignores triggers, so a constraint terminates the session instead.
TERMINATE_IN_INSERT = """CREATE FUNCTION terminate() RETURNS bool LANGUAGE sql
                             AS 'SELECT pg_terminate_backend(pg_backend_pid()); SELECT true FROM pg_sleep(600)';
                         ALTER TABLE idempotency_record ADD CHECK (terminate())"""
# delay_exit(), in session_exit.c, pauses the exit until the timer has sent this many signals.
AWAITED_SIGNALS = 3


@pytest.fixture
def log(sh, server_with_module):
    server_with_module("session_exit", "delay_exit() RETURNS void", "exit_directly() RETURNS void")
    return Path(sh.env["HARNESS_CLUSTER"], "server.log")


def test_timer_during_exit(sh, log):
    sh.run('sql -c "$1"', TERMINATE_IN_INSERT)
    call = "SELECT run_sql_once('s', 'a:v1', 'k', '{}', 'SELECT 1', wait_timeout => '500 ms')"
    # psql returns when the backend's process has ended.
    _, output = sh.attempt("""sql -v VERBOSITY=sqlstate -c 'SELECT delay_exit()' -c "$1" """, call)
    assert "FATAL:  57P01" in output
    assert f"exit got {AWAITED_SIGNALS} signals without MyProc" in log.read_text()


@pytest.mark.parametrize("savepoint", ["", "SAVEPOINT s;"], ids=["transaction", "savepoint"])
def test_direct_exit(sh, log, savepoint):
    reserve = "LOCK TABLE account NOWAIT; SELECT state FROM reserve_request('s', 'a:v1', 'k', '{}', '0')"
    # The first transaction's end initializes all of the callbacks' state.
    code = """sql -c "LOAD 'idempotency'" -c "$1" -c 'SELECT exit_directly()'"""
    _, output = sh.attempt(code, f"BEGIN; {savepoint} {reserve}")
    assert "server closed the connection" in output
    assert sh.run('sql -c BEGIN -c "$1"', reserve) == "acquired"
    # A restart after a crash would also have released the locks.
    assert not re.search("FATAL|terminating any other", log.read_text())
