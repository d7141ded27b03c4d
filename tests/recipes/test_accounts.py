"""docs/accounts.md. See also test_transactions.py."""

import re
import uuid

import psycopg
import pytest
from faults import count, overlap, value
from manual import Recipe, run

A, B = uuid.UUID(int=1), uuid.UUID(int=2)


@pytest.fixture
def credit(database):
    """Returns a function that runs the batch statement with other (message, account, amount) rows."""
    statement = Recipe("accounts.md", "Credit a batch with one statement").define(database).find("WITH batch")
    database.execute("INSERT INTO idempotency.account VALUES (1, 0), (2, 0)")

    def credit(*batch, connection=database):
        rows = ", ".join(f"('{message}'::uuid, {account}, {amount})" for message, account, amount in batch)
        connection.execute(re.sub(r"VALUES \('1111.*", f"VALUES {rows}", statement))

    return credit


def balances(database):
    return value(database, "SELECT array_agg(balance ORDER BY account_id) FROM idempotency.account")


def test_message_twice_in_a_batch(database, credit):
    credit((A, 1, 50), (B, 1, 5), (A, 1, 50))
    assert balances(database) == [55, 0]
    assert count(database, "idempotency.verify_idempotency()") == 0


def test_changed_message_is_credited_once(database, credit):
    credit((A, 1, 50), (A, 2, 60))
    credit((A, 2, 70))
    assert balances(database) in ([50, 0], [0, 60])


@pytest.mark.parametrize("amount", [0, -5, "NULL::int"])
def test_batch_with_an_invalid_amount(database, credit, amount):
    with pytest.raises(psycopg.errors.CheckViolation):
        credit((A, 1, 50), (B, 1, amount))
    assert balances(database) == [0, 0]


@pytest.mark.parametrize("order", [1, -1])
def test_batch_concurrently_with_consume_once(database, credit, order):
    calls = [
        lambda connection: credit((A, 1, 50), (B, 1, 5), connection=connection),
        lambda connection: connection.execute("SELECT idempotency.consume_once('billing', %s, 1, 50)", [A]),
    ]
    overlap(database, *calls[::order]).result()
    assert balances(database) == [55, 0]


def test_account_is_created_while_the_batch_runs(database, credit):
    def open_account(connection):
        connection.execute("INSERT INTO idempotency.account VALUES (3, 0)")
        connection.execute("SELECT idempotency.consume_once('billing', %s, 3, 50)", [A])

    def batch(connection):
        credit((A, 3, 50), (B, 3, 5), connection=connection)

    overlap(database, open_account, batch)
    batch(database)
    assert balances(database) == [0, 0, 55]


def test_batch_with_an_erased_message(database, credit):
    credit((A, 1, 50))
    database.execute("SELECT idempotency.forget_scope('1')")
    credit((A, 1, 50))
    assert balances(database) == [50, 0]


@pytest.mark.parametrize(("payee", "cents"), [("bob", 1001), ("bob", -1), ("ada", 1), ("nobody", 1)])
def test_invalid_transfer(database, payee, cents):
    recipe = Recipe("accounts.md", "A transfer between two accounts").define(database)
    database.execute(recipe.find("INSERT INTO wallet"))
    with pytest.raises(psycopg.IntegrityError):
        database.execute(recipe.find("run_once").replace("bob", payee).replace("300", str(cents)))
    assert value(database, "SELECT array_agg(cents ORDER BY wallet_id) FROM wallet") == [1000, 0]


def test_retry_while_the_account_is_deleted(database):
    recipe = Recipe("accounts.md", "Delete an account")
    run(database, recipe.between("INSERT", "debit_once"))
    database.execute("UPDATE idempotency.account SET balance = 5000")
    delete = recipe.between("FOR UPDATE", "DELETE FROM idempotency.account")
    debit = recipe.find("debit_once")
    late = overlap(database, lambda one: run(one, delete), lambda other: other.execute(debit.replace("-1", "-2")))
    assert isinstance(late.exception(), psycopg.errors.ForeignKeyViolation)
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        database.execute(debit)
