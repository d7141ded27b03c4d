"""An error in a backend that has no memory left ends at most that session. A crash in the log fails each test."""

import re

import pytest

pytestmark = [pytest.mark.life, pytest.mark.oldest_version]

# fill(spare), in no_memory.c, exhausts the memory except for that many chunks of each small size, and returns 1.
MOST_SPARE_CHUNKS = 8
SPARE_CHUNKS = 0, 1, 2, 3, MOST_SPARE_CHUNKS
# load_with_full_heap() leaves this much of the C library's heap free. The steps make different allocations fail.
SPARE_HEAP_BYTES = range(0, 20000, 400)
# An allocation of this size fails after fill().
TOO_MANY_BYTES = 9000000
# These texts do not fit into a spare chunk.
LONG_MESSAGE_BYTES = 3000
LONG_STATEMENT_BYTES = 20000

SET_UP = f"""
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION divide(spare jsonb) RETURNS jsonb LANGUAGE sql RETURN to_jsonb(1 / (fill(spare::int) - 1));
    CREATE FUNCTION fail_twice(spare jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    BEGIN
        RETURN to_jsonb(repeat('x', {TOO_MANY_BYTES} * fill({MOST_SPARE_CHUNKS})));
    EXCEPTION WHEN out_of_memory THEN
        RETURN to_jsonb(repeat('x', {TOO_MANY_BYTES} * fill(spare::int)));
    END $$;
    CREATE FUNCTION rethrow(spare jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    DECLARE
        filled int;
    BEGIN
        RAISE '%', repeat('x', {LONG_MESSAGE_BYTES});
    EXCEPTION WHEN OTHERS THEN
        filled := fill(spare::int);
        RAISE;
    END $$;
    CREATE FUNCTION run_long_statement(spare jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE rpad('SELECT repeat(''x'', {TOO_MANY_BYTES} * fill($1)) --', {LONG_STATEMENT_BYTES}) USING spare::int;
    END $$;
    CREATE FUNCTION fail_with_long_context(spare jsonb) RETURNS jsonb LANGUAGE sql RETURN run_long_statement(spare)"""
FUNCTIONS = "fill_at_commit(int)", "load_with_full_heap(int)", "invalidate_with_full_heap(regclass)"
RESERVE = "SELECT FROM reserve_request('s', 'a:v1', 'k', '1')"
ACCEPT = "SELECT FROM accept_message('s', gen_random_uuid()::text)"
# This error frees the spare block.
INVALID_CALL = f"SELECT debit_once(fill({MOST_SPARE_CHUNKS}), 'k', -1)"


@pytest.fixture
def outcomes(sh, server_with_module):
    """A function that runs statements in several sessions, each with another number of free chunks for {spare}.

    It returns the different outputs of the sessions. Each has the rows, and the severities and SQLSTATEs of the errors.
    """
    server_with_module("no_memory", "fill(int) RETURNS int", *(f"{name} RETURNS void" for name in FUNCTIONS))
    sh.run('sql -c "$1"', SET_UP)

    def session(statements, spare):
        options = [f"--command={it.format(spare=spare)}" for it in ("SET jit = off", *statements)]
        _, output = sh.attempt('sql -v ON_ERROR_STOP=0 -v VERBOSITY=sqlstate "$@"', *options)
        return " ".join(re.sub(r"(?s)(FATAL:  53200).*", r"\1", output).split())

    return lambda *statements, spares=SPARE_CHUNKS: {session(statements, spare) for spare in spares}


def test_unrelated_statement_without_memory(outcomes):
    unrelated = f"EXPLAIN ANALYZE SELECT repeat('x', {TOO_MANY_BYTES} * fill({{spare}}))"
    assert outcomes("BEGIN", RESERVE, "ROLLBACK", unrelated) == {"ERROR: 53200"}


def test_own_error_without_memory(outcomes):
    assert outcomes(ACCEPT, "SELECT debit_once(fill({spare}), 'k', -1)") == {"ERROR: 53200", "ERROR: 22023"}


def test_first_call_without_memory(outcomes):
    assert outcomes("SELECT debit_once(fill({spare}), 'k', 1)") == {"ERROR: 53200"}


def test_library_load_without_memory(outcomes):
    """glibc allocates a library's thread-locals at their first use, and exits if it cannot."""
    seen = outcomes("SELECT 'loaded' FROM load_with_full_heap({spare})", spares=SPARE_HEAP_BYTES)
    assert "FATAL: 53200" in seen
    assert all(re.fullmatch(r"loaded|(ERROR|FATAL): \w{5}", outcome) for outcome in seen), seen


def test_first_invalidation_without_memory(outcomes):
    """glibc allocates to register a thread-local's destructor, and aborts if it cannot."""
    statements = "LOAD 'idempotency'", "SELECT 'done', invalidate_with_full_heap('account')"
    assert outcomes(*statements, spares=[0]) <= {"done|", "ERROR: 53200"}


@pytest.mark.parametrize("end", ["COMMIT", "PREPARE TRANSACTION 'p'"], ids=["late", "prepared"])
def test_commit_without_memory(sh, outcomes, end):
    # A commit is late if it comes a second after a record.
    statements = "BEGIN", ACCEPT, "SELECT pg_sleep(1), fill_at_commit({spare})", end
    assert outcomes(*statements, spares=(0, 2)) == {"| ERROR: 53200"}
    assert sh.run("sql -c 'SELECT count(*) FROM accepted_message'") == "0"


def test_unrelated_commit_without_memory(outcomes):
    statements = ACCEPT, INVALID_CALL, "SELECT fill_at_commit({spare})", "SELECT 'committed'"
    assert outcomes(*statements, spares=[MOST_SPARE_CHUNKS]) == {"ERROR: 22023 committed"}


@pytest.mark.parametrize(
    "effect, expected",
    [
        ("divide", {"ERROR: 22012", "ERROR: 53200"}),
        ("rethrow", {"ERROR: P0001", "ERROR: 53200"}),
        ("fail_with_long_context", {"ERROR: 53200"}),
        # The first failure has freed the spare block, and the effect has used that memory too.
        ("fail_twice", {"ERROR: 53200", "FATAL: 53200"}),
    ],
)
def test_effect_without_memory(outcomes, effect, expected):
    check_effect_of_a_request(outcomes, effect, expected)
    check_effect_of_a_batch(outcomes, effect, expected)


def check_effect_of_a_request(outcomes, effect, expected):
    assert outcomes(f"SELECT run_once('s', 'a:v1', 'k', '{{spare}}', '{effect}(jsonb)')") <= expected
    assert outcomes(f"SELECT run_sql_once('s', 'a:v1', 'k', '{{spare}}', 'SELECT {effect}($1)')") <= expected


def check_effect_of_a_batch(outcomes, effect, expected):
    # A batch continues after a message has failed, and can then run out of memory without a spare block.
    batch = f"consume_batch('s', ARRAY['m'], ARRAY[jsonb '{{spare}}'], '{effect}(jsonb)')"
    assert outcomes(f"SELECT 'ERROR: ' || sqlstate FROM {batch}") <= expected | {"FATAL: 53200"}
