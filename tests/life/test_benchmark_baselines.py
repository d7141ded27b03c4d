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

RECORD = "INSERT INTO responses VALUES (current_setting('application_name'), :response);\n"
RECORD_EITHER = f"\\if :acquired\n{RECORD}\\else\n{RECORD.replace(':response', ':stored')}\\endif\n"
AMPLE_BALANCE = 10
# With a balance of 1, a concurrent duplicate finds that the first call has taken the money.
CASES = [(script, AMPLE_BALANCE) for script in TABLES] + [("debit_by_hand", 1), ("run_function", 1)]


@pytest.mark.parametrize("first", ["commits", "rolls_back"])
@pytest.mark.parametrize(("script", "balance"), CASES)
def test_benchmark_baseline(sh, database, script, balance, first):
    record = RECORD_EITHER if script in FUNCTIONS else RECORD
    (sh.folder / "script").write_text((ROOT / f"tests/bench/scripts/{script}.sql").read_text() + record)
    output = sh.run(". tests/life/lib/call_baseline.sh", first, SETUP.format(table=TABLES[script], balance=balance))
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
    initial_total = 2 * balance  # SETUP creates two accounts.
    assert initial_total - int(total) == (script in WITH_EFFECT)


def test_credit_baseline_credits_each_message_once(sh, database):
    """All clients send the same messages, each of which credits 1."""
    clients, messages = 4, 20
    script = (ROOT / "tests/bench/scripts/consume_statement.sql").read_text()
    (sh.folder / "script").write_text(f"\\set key :key + 1\n{script}")
    install = """PGOPTIONS='-c client_min_messages=warning' sql -f tests/bench/sql/baselines.sql -c "$1" """
    assert sh.run(install, "INSERT INTO by_hand.account VALUES (1, 0)") == ""
    send = '"$CLIENT_BIN/pgbench" -n -M prepared -f "$OUT/script" -D account=1 -D key=0 -D amount=1 "$@" >/dev/null'
    assert sh.run(send, f"--client={clients}", f"--transactions={messages}") == ""
    assert sh.run("sql -c 'SELECT balance FROM by_hand.account'") == str(messages)
