"""docs/accounts.md. See also test_transactions.py."""

import psycopg
import pytest
from faults import overlap, value
from manual import Recipe, run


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
