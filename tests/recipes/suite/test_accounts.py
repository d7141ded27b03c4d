"""docs/accounts.md. See also test_credits.py and test_transactions.py."""

import psycopg
import pytest
from faults import count, overlap, value
from manual import Recipe, run, section
from prepaid import Ledger

ORDER = "INSERT INTO orders DEFAULT VALUES;"


def test_debit_ignores_the_applications_table_account(database):
    """As docs/install.md says."""
    database.execute("""INSERT INTO idempotency.account VALUES (1, 1000);
        CREATE TABLE public.account AS TABLE idempotency.account;
        SET search_path = public, idempotency; SELECT debit_once(1, 'k', 100)""")
    assert value(database, "SELECT balance FROM account") == 1000
    assert value(database, "SELECT balance FROM idempotency.account") == 900


def test_retry_while_the_account_is_deleted(database):
    recipe = Recipe("accounts.md", "Delete an account")
    debit = "SELECT idempotency.debit_once(7, 'checkout-1', 1000)"
    database.execute(f"INSERT INTO idempotency.account VALUES (7, 5000); {debit}")
    delete = recipe.between("FOR UPDATE", "DELETE FROM idempotency.account")
    late = overlap(database, lambda one: run(one, delete), lambda other: other.execute(debit.replace("-1", "-2")))
    assert isinstance(late.exception(), psycopg.errors.ForeignKeyViolation)
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        database.execute(debit)


@pytest.fixture
def shop(database: psycopg.Connection) -> psycopg.Connection:
    """Defines the page's `purchase` with an order, and `forward`, which passes the client's key to debit_once."""
    credits = Ledger().define(database)
    purchase = credits.find("FUNCTION purchase").replace("CREATE", "CREATE OR REPLACE")
    database.execute("CREATE TABLE orders (); INSERT INTO idempotency.account VALUES (1, 1000)")
    database.execute(purchase.replace("-- Insert your order here.", ORDER))
    database.execute(f"""CREATE FUNCTION forward(jsonb) RETURNS jsonb LANGUAGE sql AS $$ {ORDER}
        SELECT idempotency.debit_once(1, request_key, 100) FROM idempotency.current_request() $$""")
    return database


def orders_and_payments(shop: psycopg.Connection) -> tuple[int, int]:
    return count(shop, "orders"), value(shop, "SELECT (1000 - balance) / 100 FROM idempotency.account")


def test_debit_does_not_protect_its_transaction(shop: psycopg.Connection) -> None:
    for _ in range(2):
        shop.execute(f"BEGIN; SELECT idempotency.debit_once(1, 'k', 100); {ORDER} COMMIT")
    assert orders_and_payments(shop) == (2, 1)


@pytest.mark.parametrize(("effect", "payments"), [("purchase", 3), ("forward", 1)])
def test_key_is_reused_and_purged(shop: psycopg.Connection, effect: str, payments: int) -> None:
    def buy_and_retry(operation: str) -> None:
        call = """SELECT idempotency.run_once('1', %s, 'k', '{"amount": 100}', %s)"""
        for _ in range(2):
            shop.execute(call, [operation, f"{effect}(jsonb)"])

    buy_and_retry("purchase:v1")
    buy_and_retry("gift:v1")
    shop.execute("""SELECT idempotency.configure_operation('purchase:v1', '{"retention": "7 days"}');
                    UPDATE idempotency.idempotency_record SET completed_at = now() - interval '8 days'""")
    shop.execute("CALL idempotency.purge_idempotency()")
    buy_and_retry("purchase:v1")
    assert orders_and_payments(shop) == (3, payments)


def test_error_for_an_account_in_the_applications_table(database: psycopg.Connection) -> None:
    """docs/troubleshooting.md names the error."""
    database.execute("CREATE TABLE account AS SELECT 1 AS account_id, 1000 AS balance")
    for call in "debit_once(1, 'k', 100)", "consume_once('billing', gen_random_uuid(), 1, 100)":
        with pytest.raises(psycopg.Error) as caught:
            database.execute(f"SELECT idempotency.{call}")
        assert 'is not present in table "account"' in caught.value.diag.message_detail
        assert f"({caught.value.sqlstate})" in section("troubleshooting.md", "An account is not found")


@pytest.mark.extension
@pytest.mark.parametrize("call", ["debit_once(1, {}::text, 1)", "consume_once('billing', {}, 1, 1)"])
def test_altered_account_moves_whole_calls_to_sql(database: psycopg.Connection, call: str) -> None:
    """As docs/reference-views.md says."""
    database.execute("INSERT INTO idempotency.account VALUES (1, 1000)")
    for action, path in ("DISABLE", "direct"), ("ENABLE", "spi"):
        database.execute(f"ALTER TABLE idempotency.account {action} ROW LEVEL SECURITY")
        database.execute(f"SELECT idempotency.{call.format('gen_random_uuid()')}")
        assert value(database, "SELECT idempotency.idempotency_last_table_access()") == path
    reported = "SELECT table_name FROM idempotency.idempotency_table_access() WHERE access = 'spi'"
    assert database.execute(reported).fetchall() == [("account",)]
