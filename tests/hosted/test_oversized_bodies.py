"""The SQL edition rejects an oversized body without copying it for each step."""

import sys

import pytest
from docs.procedures import query
from harness.editions import SQL_EDITION, install_edition

pytestmark = [pytest.mark.hosted, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

BODY_KB = 40_000
BODY = f"to_jsonb(repeat('x', {BODY_KB * 1024}))"
TOKEN = "md5('t')::uuid"
CONTENTS = f"""
    INSERT INTO account VALUES (1, 0);
    CREATE FUNCTION public.answer(text[], text[], jsonb[]) RETURNS TABLE (n int8, r jsonb)
    LANGUAGE sql AS 'SELECT 1, $3[1]';
    SELECT accept_message('s', 'old', '1'), run_sql_once('s', 'a:v1', 'old', '1', 'SELECT 1'),
           consume_once('s', {TOKEN}, 1, 1, '1'), begin_attempt('s', 'a:v1', 'open', '1', '1 hour', {TOKEN})"""
CALLS = [
    f"run_sql_once('s', 'a:v1', 'new', {BODY}, 'SELECT 1')",
    f"run_sql_once('s', 'a:v1', 'old', {BODY}, 'SELECT 1')",
    f"begin_attempt('s', 'a:v1', 'new', {BODY})",
    f"checkpoint_attempt('s', 'a:v1', 'open', {TOKEN}, 'point', {BODY})",
    f"complete_attempt('s', 'a:v1', 'open', {TOKEN}, {BODY})",
    f"reserve_request('s', 'a:v1', 'new', '1'); SELECT FROM complete_request({BODY})",
    f"accept_message('s', 'new', {BODY})",
    f"accept_message('s', 'old', {BODY})",
    f"consume_once('s', gen_random_uuid(), 1, 1, {BODY})",
    f"consume_once('s', {TOKEN}, 1, 1, {BODY})",
]
# The array of messages starts at 0.
BATCHES = [
    f"accept_messages('s', '{{a,b}}', '[0:0]={{1}}'::jsonb[] || {BODY})",
    f"run_batch('{{s,s}}', 'a:v1', '{{a,b}}', ARRAY['1', {BODY}], 'public.answer(text[], text[], jsonb[])')",
]
PEAK_KB = r"SELECT substring(pg_read_file('/proc/self/status') FROM 'VmHWM:\s*(\d+)')"


@pytest.fixture(autouse=True)
def _installed(sh, tenant):
    query(sh, f"ALTER DATABASE {sh.env['PGDATABASE']} SET search_path = idempotency")
    install_edition(sh, SQL_EDITION, CONTENTS)


def measure(sh, statement):
    """Returns the statement's rows or its SQLSTATE, and the peak memory of its session in multiples of the body."""
    script = 'sql -v ON_ERROR_STOP=0 -v VERBOSITY=sqlstate -c "$1" -c "$2" 2>&1'
    *results, peak = sh.run(script, statement, PEAK_KB, PGUSER="postgres").split()
    return results, int(peak) / BODY_KB


def test_single_call_needs_no_more_memory_than_its_argument(sh):
    _, argument = measure(sh, f"SELECT pg_column_size({BODY})")
    for call in CALLS:
        results, peak = measure(sh, f"SELECT FROM {call}")
        assert results == ["ERROR:", "22023"], call
        assert peak < argument + 1, call


@pytest.mark.parametrize("call", BATCHES, ids=["messages", "requests"])
def test_batch_copies_only_its_array(sh, call):
    _, argument = measure(sh, f"SELECT pg_column_size(ARRAY[{BODY}])")
    (first, second), peak = measure(sh, f"SELECT verdict FROM {call}")
    assert first in ("accepted", "completed")
    assert second == "failed"
    assert peak < argument + 3
