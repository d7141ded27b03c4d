"""The benchmark's hand-written baselines are correct, so that its ratios compare like with like.

pgbench runs the benchmark's own scripts. A deferred trigger holds the first call's commit until a duplicate waits.
"""

import json

import pytest
from harness.shell import ROOT

pytestmark = pytest.mark.life

# Each script, and the table of its keys. A script with an effect responds with the balance.
WITH_EFFECT = {"debit_by_hand": "by_hand.debit", "run_statement": "by_hand.record", "run_function": "reserving.record"}
# These scripts put a replayed response into :stored.
FUNCTIONS = {"reserve_functions": "reserving.record", "attempt_functions": "reserving.attempt"}
TABLES = WITH_EFFECT | FUNCTIONS | {"reserve_by_hand": "by_hand.record", "attempt_by_hand": "by_hand.attempt"}

SETUP = """
    INSERT INTO by_hand.account VALUES (1, {balance});
    INSERT INTO reserving.account VALUES (1, {balance});
    CREATE TABLE responses (caller text, response text);
    CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP
            PERFORM pg_sleep(0.01);
        END LOOP;
        ASSERT current_setting('application_name') = 'commits', 'the first call rolls back';
        RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER hold AFTER INSERT ON {table} INITIALLY DEFERRED FOR EACH ROW
        WHEN (current_setting('application_name') IN ('commits', 'rolls_back')) EXECUTE FUNCTION hold()"""

# call NAME [NUMBER] sends request NUMBER with the key 'k'. Without an effect, a first call stores the response "NAME".
SCENARIO = r"""
    call() {
        PGAPPNAME=$1 PGOPTIONS='-c statement_timeout=60s' "$CLIENT_BIN/pgbench" -n -t 1 -M prepared -f "$OUT/script" \
            -D account=1 -D operation=a:v1 -D key=k -D "amount=${2:-1}" -D "request=${2:-1}" -D "response=\"$1\"" \
            2>&1 >/dev/null | sed -n "s/.*ERROR: */$1: /p" || true
    }
    PGOPTIONS='-c client_min_messages=warning' sql -f tests/bench/sql/baselines.sql -c "$2"
    call "$1" &
    is_held="SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')"
    while kill -0 $! 2>/dev/null && [ "$(sql -c "$is_held")" = f ]; do sleep 0.01; done
    call duplicate
    wait
    call retry
    call different 2
    sql -c "SELECT json_object_agg(caller, response) FROM responses" \
        -c "SELECT sum(balance) FROM (TABLE by_hand.account UNION ALL TABLE reserving.account) AS accounts"
"""
RECORD = "INSERT INTO responses VALUES (current_setting('application_name'), :response);\n"
RECORD_EITHER = f"\\if :acquired\n{RECORD}\\else\n{RECORD.replace(':response', ':stored')}\\endif\n"
# With a balance of 1, a concurrent duplicate finds that the first call has taken the money.
CASES = [(script, 10) for script in TABLES] + [("debit_by_hand", 1), ("run_function", 1)]


@pytest.mark.parametrize("first", ["commits", "rolls_back"])
@pytest.mark.parametrize(("script", "balance"), CASES)
def test_benchmark_baseline(sh, database, script, balance, first):
    record = RECORD_EITHER if script in FUNCTIONS else RECORD
    (sh.folder / "script").write_text((ROOT / f"tests/bench/scripts/{script}.sql").read_text() + record)
    output = sh.run(SCENARIO, first, SETUP.format(table=TABLES[script], balance=balance))
    *lines, responses, total = output.splitlines()
    errors, responses = dict(line.split(": ", 1) for line in lines), json.loads(responses)

    performer = first if first == "commits" else "duplicate"
    stored = f'{{"balance": {balance - 1}}}' if script in WITH_EFFECT else f'"{performer}"'
    if script == "debit_by_hand":
        stored = str(balance - 1)
    expected = {performer: stored, "duplicate": stored, "retry": stored}
    expected_errors = {"different": "idempotency key reused with different request"}
    if first == "rolls_back":
        expected_errors[first] = "the first call rolls back"
    elif script == "run_statement":
        # This duplicate fails, and 'retry' sends it again.
        expected_errors["duplicate"] = 'duplicate key value violates unique constraint "record_pkey"'
        del expected["duplicate"]
    elif script.startswith("attempt") and responses.get("duplicate") == "":
        # The duplicate has found the attempt in progress, between its two transactions.
        expected["duplicate"] = ""

    assert (responses, errors) == (expected, expected_errors)
    assert 2 * balance - int(total) == (script in WITH_EFFECT)


def test_credit_baseline_credits_each_message_once(sh, database):
    """Four clients send the same 20 messages."""
    script = (ROOT / "tests/bench/scripts/consume_statement.sql").read_text()
    (sh.folder / "script").write_text(f"\\set key :key + 1\n{script}")
    code = r"""PGOPTIONS='-c client_min_messages=warning' sql -f tests/bench/sql/baselines.sql
               sql -c 'INSERT INTO by_hand.account VALUES (1, 0)'
               "$CLIENT_BIN/pgbench" -n -c 4 -t 20 -M prepared -f "$OUT/script" \
                   -D account=1 -D key=0 -D amount=1 >/dev/null
               sql -c 'SELECT balance FROM by_hand.account'"""
    assert sh.run(code).strip() == "20"
