"""examples/prepaid-credits/ledger.sql, used by a role that has only the file's privileges. See also holds/."""

import random
import re
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from faults import connect, count, failing, overlap, paused, until, value, waiting
from manual import Recipe, blocks, run
from pg_idempotency.errors import classify
from prepaid import BOOK_0_13, EXAMPLE, Accounts, Ledger, as_role, create_roles
from psycopg import Connection, errors
from psycopg.types.json import Jsonb

PAGE = "accounts.md"
CREDITS = Ledger()
RECORDS = {"idempotency_record": "completed_at", "request_result": "created_at", "processed_message": "processed_at"}


@pytest.fixture
def app(database: Connection) -> Iterator[Connection]:
    """Follows the page, which leaves the balances 700 and 300."""
    create_roles(database, "webapp")
    database.execute((EXAMPLE / "ledger.sql").read_text())
    with connect() as connection:
        run(as_role(connection), Accounts("Try it").statements)
        yield connection


def send(app: Connection, function: str, account: int, key: str, **request: object) -> dict[str, str]:
    call = "SELECT response FROM idempotency.run_once(%s, %s, %s, %s, %s)"
    return value(app, call, str(account), f"{function}:v1", key, Jsonb(request), f"{function}(jsonb)")


def balances(app: Connection) -> list[int]:
    """Also checks that each balance equals its rows in the ledger."""
    rows = app.execute("""SELECT balance, sum(amount) FROM idempotency.account FULL JOIN ledger USING (account_id)
                           GROUP BY account_id, balance ORDER BY account_id""").fetchall()
    assert [row.balance for row in rows] == [row.sum for row in rows]
    return [row.balance for row in rows]


def test_concurrent_retries_with_shared_keys(app: Connection) -> None:
    """Every client sends every request. Both accounts and all functions use the same keys."""
    requests = [(account, str(key)) for account in (1, 2) for key in range(10)]

    def client(seed: int) -> None:
        with connect() as connection:
            as_role(connection)
            for account, key in random.Random(seed).sample(requests, len(requests)):
                value(connection, "SELECT top_up(%s, %s, 100)", f"{account}-{key}", account)
                send(connection, "transfer", account, key, to=3 - account, amount=account)
                bought = send(connection, "purchase", account, key, amount=20)["purchase_id"]
                if int(key) % 2:
                    value(connection, "SELECT refund(%s, %s)", account, bought)
                balances(connection)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(client, range(4)))
    assert balances(app) == [700 + 1000 + 10 - 100, 300 + 1000 - 10 - 100]
    kinds = Counter(kind for (kind,) in app.execute("SELECT kind FROM ledger"))
    assert kinds == {"top-up": 21, "sent": 21, "received": 21, "purchase": 21, "refund": 11}


def test_duplicate_waits_for_the_first_booking(database: Connection, app: Connection) -> None:
    def booking(call: str) -> Callable[[Connection], bool]:
        return lambda connection: value(as_role(connection), f"SELECT {call}")

    for end in "COMMIT", "ROLLBACK":
        bought = send(app, "purchase", 1, end, amount=100)["purchase_id"]
        for call in booking(f"top_up('{end}', 2, 50)"), booking(f"refund(1, '{bought}')"):
            assert overlap(database, call, call, end).result() is (end == "ROLLBACK")
    assert balances(app) == [700, 400]


def test_duplicate_of_a_debit_that_empties_the_account(database: Connection, app: Connection) -> None:
    def fee(connection: Connection) -> bool:
        return value(as_role(connection), "SELECT book('fee', 'January/2', 2, -300)")

    assert overlap(database, fee, fee).result() is False
    assert fee(app) is False
    assert balances(app) == [700, 0]


@pytest.mark.parametrize(
    "change",
    [
        "SELECT",
        "SELECT idempotency.forget_scope('1')",
        "DELETE FROM idempotency.processed_message",
        "UPDATE idempotency.processed_message SET message_id = gen_random_uuid()",
    ],
    ids=["recorded", "erased", "purged", "booked_by_0.12.0"],
)
def test_only_an_exact_duplicate_is_skipped(database: Connection, app: Connection, change: str) -> None:
    database.execute(change)
    assert value(app, "SELECT top_up('pay-1', 1, 1000)") is False
    for account, amount in (2, 1000), (1, 999):
        with pytest.raises(errors.UniqueViolation):
            value(app, "SELECT top_up('pay-1', %s, %s)", account, amount)
    assert balances(app) == [700, 300]


def update_book(database: Connection) -> None:
    database.execute(CREDITS.find("FUNCTION book(").replace("CREATE", "CREATE OR REPLACE", 1))


def test_bookings_of_0_13_are_not_repeated(database: Connection, app: Connection) -> None:
    def book_each_kind() -> tuple[list[object], list[bool]]:
        bought = send(app, "purchase", 1, "p-2", amount=50)
        responses = [bought, send(app, "transfer", 1, "t-2", to=2, amount=20)]
        calls = "top_up('pay-2', 1, 100)", f"refund(1, '{bought['purchase_id']}')", "book('fee', 'May', 2, -5)"
        return responses, [value(app, f"SELECT {call}") for call in calls]

    database.execute(BOOK_0_13)
    responses, are_new = book_each_kind()
    assert are_new == [True] * 3
    update_book(database)
    assert book_each_kind() == (responses, [False] * 3)
    assert value(app, "SELECT bool_or(book(kind, reference, account_id, amount)) FROM ledger") is False
    assert balances(app) == [780, 315]


@pytest.mark.parametrize("amount", [50, -50])
def test_duplicate_of_an_uncommitted_booking_of_0_13(database: Connection, app: Connection, amount: int) -> None:
    """The two calls derive different IDs, and the ledger's row is not visible yet, so its primary key must decide."""

    def book(connection: Connection) -> bool:
        return value(connection, "SELECT book('correction', 'c-1', 2, %s)", amount)

    def update_and_book(connection: Connection) -> bool:
        update_book(connection)
        return book(connection)

    database.execute(BOOK_0_13)
    with pytest.raises(errors.UniqueViolation):
        overlap(database, book, update_and_book).result()
    assert book(app) is False
    assert balances(app) == [700, 300 + amount]


def test_recipes_work_without_md5(database: Connection) -> None:
    """In FIPS mode, md5() raises an error."""
    credit = Recipe("sql-quick-start.md", "Process a message once")
    with database.transaction(force_rollback=True):
        for argument in "text", "bytea":
            database.execute(f"ALTER FUNCTION md5({argument}) RENAME TO disabled_md5")
        CREDITS.define(database)
        run(database, Accounts("Try it").statements)
        assert [value(database, "SELECT top_up(%s, 2, 1)", 'a\\b "é"') for _ in range(2)] == [True, False]
        assert balances(database) == [700, 301]
        run(database, credit.statements)
        assert value(database, "SELECT balance FROM idempotency.account WHERE account_id = 1") == 750


def test_statement_lists_a_waiting_purchase_last(database: Connection, app: Connection) -> None:
    with connect() as other, ThreadPoolExecutor() as threads:
        with app.transaction():
            send(app, "purchase", 2, "first", amount=300)
            second = threads.submit(send, as_role(other), "purchase", 2, "second", amount=100)
            until(lambda: waiting(database))
            app.execute("SELECT top_up('pay-2', 2, 100)")
        second.result()
    amounts = value(app, "SELECT array_agg(amount ORDER BY booked_at) FROM ledger WHERE account_id = 2")
    assert amounts == [300, -300, 100, -100]


def test_opposite_transfers_do_not_deadlock(database: Connection, app: Connection) -> None:
    with connect() as other, ThreadPoolExecutor() as threads, paused(database, "idempotency.account") as resume:
        there = threads.submit(send, app, "transfer", 1, "k", to=2, amount=10)
        until(lambda: waiting(database) == 1)
        back = threads.submit(send, as_role(other), "transfer", 2, "k", to=1, amount=30)
        until(lambda: waiting(database) == 2)
        resume()
        assert there.result() != back.result()
    assert balances(app) == [720, 280]


def test_nothing_is_repeated_after_the_purge(database: Connection, app: Connection) -> None:
    kept = send(app, "purchase", 1, "p-2", amount=50)["purchase_id"]
    for table, column in RECORDS.items():
        database.execute(f"UPDATE idempotency.{table} SET {column} = {column} - interval '1 year'")
    database.execute("CALL idempotency.purge_idempotency()")
    assert count(database, "idempotency.request_result") == count(database, "idempotency.processed_message") == 0

    assert value(app, "SELECT top_up('pay-1', 1, 1000)") is False
    assert value(app, "SELECT refund(1, reference) FROM ledger WHERE kind = 'refund'") is False
    for key in "'p-1'", "'t-1'":
        with pytest.raises(errors.InvalidParameterValue, match="idempotency_gone"):
            run(app, [Accounts("Try it").find(key)])
    assert [value(app, "SELECT refund(1, %s)", kept) for _ in range(2)] == [True, False]
    assert balances(app) == [700, 300]


def test_failed_requests_move_nothing(database: Connection, app: Connection) -> None:
    for function, payer, key, request, error in (
        ("transfer", 1, "t-1", {"to": 2, "amount": 301}, errors.InvalidParameterValue),
        ("transfer", 2, "k", {"to": 1, "amount": 301}, errors.RaiseException),
        ("transfer", 2, "k", {"to": 2, "amount": 301}, errors.RaiseException),
        ("transfer", 1, "k", {"to": 2, "amount": -1}, errors.CheckViolation),
        ("transfer", 1, "k", {"to": 9, "amount": 1}, errors.InvalidParameterValue),
        ("transfer", 1, "k", {"amount": 1}, errors.InvalidParameterValue),
        ("purchase", 1, "k", {"amount": -1}, errors.CheckViolation),
        ("purchase", 1, "k", {"amount": 19.99}, errors.InvalidTextRepresentation),
        ("purchase", 1, "k", {}, errors.InvalidParameterValue),
    ):
        with pytest.raises(error) as raised:
            send(app, function, payer, key, **request)
        assert 400 <= classify(raised.value).http_status < 500
    with pytest.raises(errors.CheckViolation):
        app.execute("SELECT top_up('pay-2', 1, -1)")
    with pytest.raises(errors.InvalidParameterValue):
        app.execute("SELECT refund(2, reference) FROM ledger WHERE kind = 'purchase'")
    with failing(database, "idempotency.account"), pytest.raises(errors.DiskFull):
        app.execute("SELECT top_up('pay-2', 2, 1)")
    assert balances(app) == [700, 300]

    app.execute("SELECT top_up('pay-2', 2, 1)")
    send(app, "transfer", 2, "k", to=1, amount=301)
    assert balances(app) == [1001, 0]


def test_hint_holds_for_a_stored_refusal(database: Connection, app: Connection) -> None:
    database.execute("""SELECT idempotency.configure_operation('purchase:v1', '{"save_refusals": true}')""")
    call = """SELECT * FROM idempotency.run_once('2', 'purchase:v1', %s, '{"amount": 400}', 'purchase(jsonb)')"""
    app.execute(call, ["k"])
    app.execute("SELECT top_up('pay-2', 2, 100)")
    retry = app.execute(call, ["k"]).fetchone()
    assert (retry.state, retry.replayed, retry.message) == ("refused", True, "insufficient balance")
    assert re.search("same key, unless .* refusal", retry.hint)
    app.execute(call, ["new"])
    assert balances(app) == [700, 0]


@pytest.mark.parametrize(("operation", "key"), [("purchase:v1", "'p-1'"), ("transfer:v1", "'t-1'")])
def test_page_shows_a_stored_refusal(database: Connection, app: Connection, operation: str, key: str) -> None:
    database.execute("""SELECT idempotency.configure_operation(%s, '{"save_refusals": true}')""", [operation])
    app.execute("SELECT book('fee', 'May', 1, -700)")
    call = Accounts("Try it").find(key).replace(key, "'unpaid'").removesuffix("\\gset")
    assert tuple(app.execute(call).fetchone()) == ("refused", None)


def test_lock_on_wallets_admits_rows_that_refer_to_them(database: Connection) -> None:
    """Otherwise, two transactions that each insert such a row before their transfer would deadlock."""
    [statement] = blocks(PAGE, "Balances in your own table", "pgsql")
    lock = f"DO $$ DECLARE payer int := 1; payee int := 2; BEGIN {statement} END $$"
    database.execute("""CREATE TABLE wallet (wallet_id int PRIMARY KEY); INSERT INTO wallet VALUES (1), (2);
                        CREATE TABLE basket (payer int REFERENCES wallet)""")
    with connect() as other, other.transaction():
        other.execute(lock)
        database.execute("SELECT FROM wallet FOR KEY SHARE NOWAIT; INSERT INTO basket VALUES (1)")
        assert database.execute("SELECT FROM wallet FOR NO KEY UPDATE SKIP LOCKED").rowcount == 0
