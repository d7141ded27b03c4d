"""docs/accounts.md. See also test_transactions.py."""

import psycopg
import pytest
from faults import connect, overlap, value
from manual import Recipe, run


@pytest.mark.parametrize(("payee", "cents"), [("bob", 1001), ("bob", -1), ("ada", 1), ("nobody", 1)])
def test_invalid_transfer(database, payee, cents):
    recipe = Recipe("accounts.md", "A transfer between two accounts").define(database)
    database.execute(recipe.find("INSERT INTO wallet"))
    with pytest.raises(psycopg.IntegrityError):
        database.execute(recipe.find("run_once").replace("bob", payee).replace("300", str(cents)))
    assert value(database, "SELECT array_agg(cents ORDER BY wallet_id) FROM wallet") == [1000, 0]


def test_transfer_does_not_wait_for_a_row_that_refers_to_the_wallet(database):
    """If it did, two transactions that each insert such a row before their transfer would deadlock."""
    recipe = Recipe("accounts.md", "A transfer between two accounts").define(database)
    database.execute(recipe.find("INSERT INTO wallet"))
    database.execute("CREATE TABLE basket (payer text REFERENCES wallet); SET lock_timeout = '1s'")
    with connect() as other, other.transaction():
        other.execute("INSERT INTO basket VALUES ('ada')")
        run(database, ["BEGIN", "INSERT INTO basket VALUES ('ada')", recipe.find("run_once"), "COMMIT"])
        other.execute(recipe.find("run_once").replace("t-1", "t-2"))
    assert value(database, "SELECT array_agg(cents ORDER BY wallet_id) FROM wallet") == [400, 600]


def test_debit_ignores_the_applications_table_account(database):
    """As docs/install.md says."""
    database.execute("""INSERT INTO idempotency.account VALUES (1, 1000);
        CREATE TABLE public.account AS TABLE idempotency.account;
        SET search_path = public, idempotency; SELECT debit_once(1, 'k', 100)""")
    assert value(database, "SELECT balance FROM account") == 1000
    assert value(database, "SELECT balance FROM idempotency.account") == 900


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
