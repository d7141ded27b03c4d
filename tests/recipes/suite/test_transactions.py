"""The faults that apply to every recipe whose key and work share a transaction."""

from contextlib import suppress
from dataclasses import dataclass

import psycopg
import pytest
from faults import failing, lost_commit_reply, overlap, value
from manual import ROOT, Consumer, Recipe
from prepaid import Ledger

ACCOUNTS = "INSERT INTO idempotency.account VALUES (1, 1000), (2, 1000)"
BALANCE = "SELECT sum(balance) FROM idempotency.account"


@dataclass
class Case:
    recipe: Recipe
    call: str  # Identifies the statement that is retried.
    table: str  # The table that the work writes.
    done: object  # The value of `measure` after the work has been done once.
    key: tuple | None = None
    change: tuple | None = None  # A replacement that changes the request.
    measure: str = ""
    rows: str = ""

    def start(self, database):
        self.recipe.define(database)
        database.execute(self.rows or "SELECT")
        self.statement = self.recipe.find(self.call)
        self.before = self.result(database)

    def send(self, connection):
        connection.execute(self.statement)

    def result(self, database):
        return value(database, self.measure or f"SELECT count(*) FROM {self.table}")


def account(heading, call, done, key=None, change=None):
    recipe = Recipe("sql-quick-start.md", heading)
    return Case(recipe, call, "idempotency.account", done, key, change, BALANCE, ACCOUNTS)


REQUESTS = Recipe("requests.md", "Run a function once", "Run one statement")
POISON = Consumer("""SELECT take_orders('{1,2,3}', '{m-1,m-2,m-3}',
    ARRAY['not JSON', '{"order": 2, "grams": 0}', '{"order": 3, "grams": 75}']::bytea[]);""")
CASES = {
    "debit": account("Debit an account", "debit_once", 1900, ("1", "debit:v1", "checkout-1"), ("100", "101")),
    "credit": account("Process a message once", "consume_once", 2050, None, ("50)", "51)")),
    "transfer": Case(
        Ledger("Try it"), "'t-1'", "ledger", [700, 1300],
        ("1", "transfer:v1", "t-1"), ("300", "301"),
        "SELECT array_agg(balance ORDER BY account_id) FROM idempotency.account", ACCOUNTS,
    ),
    "function": Case(REQUESTS, "run_once", "payment", 1, ("shop-7", "take-payment:v1", "order-1"), ("500", "501")),
    "statement": Case(REQUESTS, "run_sql_once", "payment", 1, ("shop-7", "take-payment:v1", "order-2"), ("300", "301")),
    "expected_version": Case(
        Recipe(ROOT / "examples/expected-version/README.md", "A command with an expected version"),
        "run_once", "delivery", 4,
        ("shop-7", "change-address:v1", "c-1"), ("Oak", "Ash"), "SELECT version FROM delivery",
        "INSERT INTO delivery VALUES ('o-1', 'Elm Street', 3)",
    ),
    "one_statement": Case(
        Recipe("messages.md", "In one statement"), "UPDATE wallet", "wallet", 100, ("posting", "accept:v1", "p-1"),
        None, "SELECT cents FROM wallet", "INSERT INTO wallet VALUES (1, 0)",
    ),
    "batch": Case(Recipe("messages.md", "A batch"), "CALL", "parcel", 1, ("warehouse", "accept:v1", "m-1")),
    "poison": Case(POISON, "SELECT take_orders", "parcel", 1, ("warehouse", "accept:v1", "m-3")),
    "import": Case(Recipe(ROOT / "examples/bulk-load/README.md", "A restartable import"), "CALL", "movement", 2),
    "outbox": Case(
        Recipe("external-calls.md", "An outbox"), "run_sql_once", "outbox", 1, ("shop-7", "place-order:v1", "k-1"),
        ("500", "501"),
    ),
    "both_key_tables": Case(
        Recipe("moving-in.md", "The old version", "Step 2: use both"), "run_once", "customer_order", 1,
        ("ada", "place-order:v1", "k-2"), ("desk", "sofa"),
    ),
}  # fmt: skip
EXTENSION_ONLY = {"poison"}


def cases(having="call"):
    names = [name for name, case in CASES.items() if getattr(case, having)]
    editions = [(name, "extension") for name in names]
    editions += [(name, "sql_edition") for name in names if name not in EXTENSION_ONLY]
    return pytest.mark.parametrize(("case", "edition"), editions, indirect=["case"])


@pytest.fixture
def case(request, database):
    CASES[request.param].start(database)
    return CASES[request.param]


@cases()
def test_failed_work_then_lost_reply(database, case):
    with failing(database, case.table), pytest.raises(psycopg.errors.DiskFull):
        case.send(database)
    assert case.result(database) == case.before
    with lost_commit_reply(), pytest.raises(psycopg.OperationalError), psycopg.connect() as connection:
        case.send(connection)
    assert case.result(database) == case.done
    case.send(database)
    assert case.result(database) == case.done


@cases()
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_concurrent_duplicate(database, case, end):
    overlap(database, case.send, case.send, end).result()
    assert case.result(database) == case.done


@cases("change")
def test_changed_request(database, case):
    case.send(database)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="different"):
        database.execute(case.statement.replace(*case.change))
    assert case.result(database) == case.done


@cases("key")
@pytest.mark.parametrize("function", ["abandon_request", "forget_request"])
def test_abandoned_or_erased_key(database, case, function):
    if function == "forget_request":
        case.send(database)
    database.execute(f"SELECT idempotency.{function}(%s, %s, %s)", case.key)
    with suppress(psycopg.errors.InvalidParameterValue):  # A request is rejected, and a message is skipped.
        case.send(database)
    assert case.result(database) == (case.done if function == "forget_request" else case.before)
