"""In the SQL edition, the commit of a replay waits for a synchronous standby, and writes no WAL without one."""

import pytest
from docs.procedures import query
from harness.editions import SQL_EDITION, install_edition

pytestmark = pytest.mark.hosted

TOKEN = "md5('t')::uuid"
ATTEMPT_REPLAYS = [
    "begin_attempt('s', 'b:v1', 'completed', '1')",
    f"complete_attempt('s', 'b:v1', 'completed', {TOKEN}, '2')",
    f"refuse_attempt('s', 'b:v1', 'refused', {TOKEN}, '2')",
]
FIRST_CALLS = [
    "debit_once(1, 'k', 1)",
    "debit_request(1, 'k', 1)",
    f"consume_once('s', {TOKEN}, 1, 1)",
    "accept_message('s', 'm')",
    "accept_messages('s', '{m,n}')",
    "accept_position('s', 'log', 1)",
    "accept_positions('s', 'log', '{1,2}')",
    "run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 2')",
    "debit_batch('{1,1}', '{k,refused}', '{1,100}')",
]
REPLAYS = [
    *FIRST_CALLS,
    "reserve_request('s', 'a:v1', 'k', '1')",
    "run_batch('{s}', 'a:v1', '{k}', '{1}', 'now()')",
    *ATTEMPT_REPLAYS,
]
CONTENTS = f"""
    INSERT INTO account VALUES (1, 10);
    SELECT begin_attempt('s', 'b:v1', k, '1', '1 hour', {TOKEN}) FROM unnest('{{completed,refused}}'::text[]) AS k;
    {"".join(f"SELECT {call};" for call in FIRST_CALLS + ATTEMPT_REPLAYS)}"""
# Runs the statements. If the commit waits for a standby, cancels that wait, which makes the server warn.
CANCEL_A_WAIT = """
    sql -c "$1" 2>&1 &
    while kill -0 $! 2>/dev/null; do
        sql -c "SELECT FROM pg_stat_activity WHERE CASE WHEN wait_event = 'SyncRep' THEN pg_cancel_backend(pid) END"
    done
    wait $!"""


@pytest.fixture(autouse=True)
def _server(sh, start_server):
    start_server("autovacuum = off", "search_path = idempotency")
    query(sh, "CREATE ROLE owner LOGIN; ALTER DATABASE postgres OWNER TO owner")
    install_edition(sh, SQL_EDITION, CONTENTS, PGUSER="owner")


def require_a_standby(sh):
    query(sh, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
    sh.run('cluster_ctl restart -w --log "$CLUSTER/server.log"')
    # The checkpointer announces the setting to the sessions.
    query(sh, "CHECKPOINT")


def waits(sh, call, before=""):
    return "canceling wait for synchronous replication" in sh.run(CANCEL_A_WAIT, f"{before}; SELECT {call}")


def writes(sh, call, before=""):
    return query(sh, f"BEGIN; {before}; SELECT FROM {call}; SELECT pg_current_xact_id_if_assigned() > '0'") == "t"


def test_replay_writes_nothing_without_a_synchronous_standby(sh):
    assert [call for call in REPLAYS if writes(sh, call)] == []


def test_replay_waits_for_a_synchronous_standby(sh):
    require_a_standby(sh)
    assert [call for call in REPLAYS if not waits(sh, call, "SET TRANSACTION READ ONLY")] == []


def test_only_an_attempt_waits_if_the_session_commits_locally(sh):
    require_a_standby(sh)
    assert [call for call in REPLAYS if waits(sh, call, "SET synchronous_commit = local")] == ATTEMPT_REPLAYS


def test_many_replays_write_one_record(sh):
    require_a_standby(sh)
    batch = "SELECT accept_message('s', 'm') FROM generate_series(1, 100)"
    # The first run sets the hint bits, and loads the catalog caches.
    plan = query(sh, f"BEGIN; {batch}; ROLLBACK; BEGIN; EXPLAIN (ANALYZE, WAL) {batch}; ROLLBACK")
    assert "WAL: records=1 " in plan


def test_replay_waits_without_the_privilege_to_emit_a_message(sh):
    revoke = """SELECT format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', oid::regprocedure)
                  FROM pg_proc WHERE proname = 'pg_logical_emit_message' \\gexec"""
    query(sh, revoke)
    require_a_standby(sh)
    assert waits(sh, "debit_once(1, 'k', 1)")
    assert query(sh, "SELECT count(*) FROM idempotency_record WHERE scope <> 's'") == "0"
