"""docs/requests.md, docs/moving-in.md and examples/account-import. See also test_transactions.py."""

import json

import psycopg
import pytest
from faults import count, failing, failing_once, overlap, value
from manual import ROOT, Recipe, run

PAYMENT = Recipe("requests.md", "Run a function once", "Run several statements", "Did it commit?")
COMMAND = Recipe(ROOT / "examples/expected-version/README.md", "A command with an expected version")
ACCOUNTS = Recipe(ROOT / "examples/account-import/README.md", "Existing account tables")
MOVE = Recipe(
    "moving-in.md",
    "The old version",
    "Step 2: use both",
    "Step 3: copy the old keys",
    "Step 4: use the extension alone",
)


def pay(connection):
    """Runs 'Run several statements' as its comment says, without BEGIN and COMMIT."""
    reserve, *work = PAYMENT.between("reserve_request", "complete_request")
    if connection.execute(reserve).fetchone().state == "acquired":
        run(connection, work)


def pay_and_commit(connection):
    with connection.transaction():
        pay(connection)


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_several_statements(database, end):
    PAYMENT.define(database)
    with failing(database, "payment"), pytest.raises(psycopg.errors.DiskFull):
        pay_and_commit(database)
    overlap(database, pay, pay_and_commit, end).result()
    pay_and_commit(database)
    assert count(database, "payment") == 1


@pytest.mark.parametrize(("end", "state", "payments"), [("COMMIT", "completed", 1), ("ROLLBACK", "abandoned", 0)])
def test_cancel_a_running_request(database, end, state, payments):
    abandon = PAYMENT.define(database).find("abandon_request").replace("order-4", "order-3")
    assert overlap(database, pay, lambda other: value(other, abandon), end).result() == state
    assert count(database, "payment") == payments


def test_refusal_discards_the_work_and_is_replayed(database):
    PAYMENT.define(database)
    statements = Recipe("requests.md", "Refusals").between("BEGIN;", "COMMIT")
    run(database, [*statements[:3], "INSERT INTO payment (cents) VALUES (1)", *statements[3:]])
    assert (value(database, statements[1]), count(database, "payment")) == ("refused", 0)


@pytest.mark.parametrize("error", ["deadlock_detected", "lock_not_available", "serialization_failure"])
def test_reworded_error_is_not_a_refusal(database, error):
    PAYMENT.define(database)
    Recipe("requests.md", "Refusals").define(database)
    call = """SELECT state FROM idempotency.run_once('shop-7', 'pay:v1', 'k', '{"cents": 5}', 'pay(jsonb)')"""
    with failing_once(database, "payment", error), pytest.raises(psycopg.OperationalError, match="payment failed"):
        database.execute(call)
    assert (value(database, call), count(database, "payment")) == ("completed", 1)


def test_transient_status_discards_the_work(database):
    PAYMENT.define(database)
    outage = Recipe("requests.md", "Transient statuses").define(database).find("$http_status")
    outage = outage.replace("$$SELECT", "$$INSERT INTO payment (cents) VALUES (1) RETURNING")
    assert (value(database, outage), count(database, "payment")) == ("released", 0)
    assert (value(database, outage.replace("503", "200")), count(database, "payment")) == ("completed", 1)


@pytest.mark.parametrize(("end", "status", "address"), [("COMMIT", 409, "Oak Street"), ("ROLLBACK", 200, "Ash Street")])
def test_one_of_two_commands_with_the_same_expected_version_applies(database, end, status, address):
    database.execute(COMMAND.define(database).find("INSERT INTO delivery"))
    first, second = COMMAND.find("c-1"), COMMAND.find("c-2")
    result = overlap(database, lambda one: one.execute(first), lambda other: other.execute(second).fetchone(), end)
    assert result.result().http_status == status
    assert database.execute("SELECT address, version FROM delivery").fetchall() == [(address, 4)]


def test_retries_keep_their_results_after_the_version_has_changed_again(database):
    database.execute(COMMAND.define(database).find("INSERT INTO delivery"))
    applied, stale = COMMAND.find("c-1"), COMMAND.find("c-2")
    corrected = stale.replace(": 3", ": 4")
    run(database, [applied, stale, corrected.replace("c-2", "c-3")])
    assert database.execute(applied).fetchone() == (True, 200, {"version": 4})
    assert database.execute(stale).fetchone()[:2] == (True, 409)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="different"):
        database.execute(corrected)
    assert database.execute("SELECT address, version FROM delivery").fetchall() == [("Ash Street", 5)]


@pytest.mark.extension
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize("order", [1, -1])
def test_retry_reaches_each_version_of_a_migration(database, order, end):
    MOVE.define(database)
    old, new = MOVE.find("SELECT old_order('ada'"), MOVE.find("'place_order(jsonb)'")
    both = new.replace("place_order", "order_in_both")
    first, second = [old, both][::order]
    overlap(database, lambda one: one.execute(first), lambda other: other.execute(second), end).result()
    for _ in range(2):
        database.execute(MOVE.find("import_all_requests"))
    assert database.execute(new).fetchone().replayed
    assert count(database, "customer_order") == 1


@pytest.mark.extension
def test_imported_http_keys_are_those_that_the_packages_parse(database: psycopg.Connection) -> None:
    """A header that the packages reject is imported unchanged, so that it cannot take another request's key."""
    cases = json.loads((ROOT / "clients/cases.json").read_text())["keys"]["cases"]
    keys = {case["header"]: case["key"] for case in cases if case["key"]}
    keys |= {' "a"\t': "a", r'"\u0041"': r'"\u0041"', '"a"b"': '"a"b"'}
    recipe = Recipe("moving-in.md", "Keys of HTTP routes").define(database)
    database.cursor().executemany("INSERT INTO old_http_key VALUES (%s, %s, 201, '{}')", enumerate(keys))
    database.execute(recipe.find("import_all_requests"))
    imported = "SELECT array_agg(request_key ORDER BY scope::int) FROM idempotency.idempotency_keys"
    assert value(database, imported) == list(keys.values())


def test_copy_of_accounts_includes_a_concurrent_debit(database):
    recipe = ACCOUNTS.define(database)
    database.execute(recipe.find("INSERT INTO public.account"))
    debit, copy = recipe.find("INSERT INTO public.request_result"), recipe.between("BEGIN", "COMMIT")
    overlap(database, lambda one: one.execute(debit), lambda other: run(other, copy)).result()
    assert value(database, recipe.find("debit_once")) == {"balance": 900}
    assert value(database, "SELECT balance FROM idempotency.account") == 950
    with pytest.raises(psycopg.errors.UndefinedTable):
        database.execute(debit)


@pytest.mark.parametrize("column_type", ["numeric(12, 2)", "float8", "float4"])
def test_copy_of_accounts_never_rounds(database: psycopg.Connection, column_type: str) -> None:
    copy = ACCOUNTS.define(database).between("BEGIN", "COMMIT")
    database.execute(f"ALTER TABLE public.account ALTER balance TYPE {column_type}")
    database.execute("INSERT INTO public.account VALUES (1, 19.99)")
    with pytest.raises(psycopg.errors.InvalidTextRepresentation):
        run(database, copy)
    database.execute("ROLLBACK")
    database.execute("UPDATE public.account SET balance = 1234567")
    run(database, copy)
    assert value(database, "SELECT balance FROM idempotency.account") == 1234567
