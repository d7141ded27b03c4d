"""The space of a record's pending version is reused without a vacuum."""

import pytest

pytestmark = pytest.mark.life

SETUP = "CREATE EXTENSION idempotency; CREATE FUNCTION effect(jsonb) RETURNS jsonb RETURN $1"
RECORDS = 1000
MAX_SIZE_RATIO = 1.1


def test_run_once_takes_the_space_of_a_reservation(sh, start_server):
    # Another transaction on the server, such as an automatic ANALYZE, would delay pruning.
    start_server("autovacuum = off", "synchronous_commit = off")
    sh.run('sql -c "$1"', SETUP)

    def table_size(calls):
        loop = f"DO $$ BEGIN FOR n IN 1..{RECORDS} LOOP PERFORM {calls}; COMMIT; END LOOP; END $$"
        size = "SELECT pg_relation_size('idempotency_record')"
        return int(sh.run('sql -c "TRUNCATE idempotency_record" -c "$1" -c "$2"', loop, size))

    reservations = table_size("reserve_request('s', 'a:v1', n::text, '1'), complete_request('1')")
    assert table_size("run_once('s', 'a:v1', n::text, '1', 'effect(jsonb)')") <= reservations * MAX_SIZE_RATIO
